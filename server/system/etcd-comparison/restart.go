package main

import (
	"context"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Reads from a restarted member must reflect every write that was acknowledged before the member
// started.
func restartKilledMember(ctx context.Context, c *cluster) []float64 {
	others := c.members[0].connect(ctx)
	defer others.Close()
	writes := startWrites(ctx, others, 50, 1000, "x")
	defer writes.stop()
	var regression, old float64
	for range 4 {
		time.Sleep(3 * time.Second)
		c.members[2].kill()
		known := writes.acknowledged.Load()
		c.members[2].start()
		client := c.members[2].connect(ctx)
		watch := client.Watch(ctx, "", clientv3.WithPrefix())
		for range 20 {
			response, err := client.Get(ctx, "first", clientv3.WithSerializable())
			check(err)
			regression = max(regression, float64(known-response.Header.Revision))
			time.Sleep(10 * time.Millisecond)
		}
		// The first response contains the oldest events.
		for _, event := range (<-watch).Events {
			if event.Kv.ModRevision <= known {
				old++
			}
		}
		client.Close()
	}
	return []float64{regression, old}
}

// A member loses its data and is then added to the cluster again.
func replaceMember(ctx context.Context, c *cluster) []float64 {
	others, lost := c.members[0].connect(ctx), c.members[2]
	defer others.Close()
	writes := startWrites(ctx, others, 50, 5000, strings.Repeat("x", 10_000))
	defer writes.stop()
	until(ctx, func() bool { return writes.acknowledged.Load() > 5000 })

	lost.kill()
	check(os.RemoveAll(lost.dir))
	members, err := others.MemberList(ctx)
	check(err)
	for _, m := range members.Members {
		if m.Name == lost.name {
			_, err := others.MemberRemove(ctx, m.ID)
			check(err)
		}
	}
	// etcd accepts the change only after the remaining members have been connected for a while.
	until(ctx, func() bool {
		_, err := others.MemberAdd(ctx, []string{lost.peer})
		return err == nil
	})
	start, known := time.Now(), writes.acknowledged.Load()
	lost.start("--initial-cluster-state=existing")
	client := lost.connect(ctx)
	defer client.Close()
	missing := 0.0
	until(ctx, func() bool {
		response, err := client.Get(ctx, "first", clientv3.WithSerializable())
		if err == nil && len(response.Kvs) == 0 {
			missing++
		}
		return err == nil && response.Header.Revision >= known
	})
	return []float64{missing, time.Since(start).Seconds()}
}
