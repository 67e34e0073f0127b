package main

import (
	"context"
	"math"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func leasesKeptAlive(ctx context.Context, c *cluster) []float64 {
	client := c.members[0].connect(ctx)
	defer client.Close()
	keepAlive(ctx, client, 20, 3)
	written := uint64(math.MaxUint64)
	// Shortly after startup, the members compare their states, which writes a few log entries.
	for range 2 {
		before := raftIndex(ctx, client)
		time.Sleep(5 * time.Second)
		written = min(written, raftIndex(ctx, client)-before)
	}

	const count = 3_000
	keepAlive(ctx, client, count, 15)
	time.Sleep(40 * time.Second)
	left, err := client.Leases(ctx)
	check(err)
	return []float64{float64(written), float64(20 + count - len(left.Leases))}
}

// keepAlive grants leases and keeps them all alive on one stream.
func keepAlive(ctx context.Context, client *clientv3.Client, count int, ttl int64) {
	failed := runConcurrently(20, count/20, func(int) error {
		lease, err := client.Grant(ctx, ttl)
		if err == nil {
			_, err = client.KeepAlive(ctx, lease.ID)
		}
		return err
	})
	if failed > 0 {
		panic("cannot grant leases")
	}
}

func raftIndex(ctx context.Context, client *clientv3.Client) uint64 {
	status, err := client.Status(ctx, client.Endpoints()[0])
	check(err)
	return status.RaftIndex
}
