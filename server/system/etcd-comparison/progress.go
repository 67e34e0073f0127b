package main

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Requests progress on a stream ten times per second, as Kubernetes does.
func progressOfBusyWatches(ctx context.Context, c *cluster) []float64 {
	client := c.members[0].connect(ctx)
	defer client.Close()
	const prefixes = 200
	writes := startWrites(ctx, client, 50, prefixes, "x")
	defer writes.stop()

	watching, cancel := context.WithCancel(ctx)
	var late atomic.Int64
	var all sync.WaitGroup
	reports := make(chan time.Time, 1000)
	for n := range prefixes {
		watch := client.Watch(watching, strconv.Itoa(n)+"/", clientv3.WithPrefix())
		all.Go(func() {
			var reported int64
			for response := range watch {
				if response.IsProgressNotify() {
					reported = response.Header.Revision
					if n == 0 {
						reports <- time.Now()
					}
				}
				for _, event := range response.Events {
					if event.Kv.ModRevision <= reported {
						late.Add(1)
					}
				}
			}
		})
	}
	last, longest := time.Now(), time.Duration(0)
	for range 150 {
		check(client.RequestProgress(watching))
		time.Sleep(100 * time.Millisecond)
		for len(reports) > 0 {
			at := <-reports
			longest, last = max(longest, at.Sub(last)), at
		}
	}
	longest = max(longest, time.Since(last))
	cancel()
	all.Wait()
	return []float64{longest.Seconds(), float64(late.Load())}
}
