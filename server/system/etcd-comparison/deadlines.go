package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each distinct deadline is sent as a new header value on the connection. The scenario counts
// reconnects as well as failures, because the client silently retries some requests after losing
// its connection.
func differentDeadlines(ctx context.Context, c *cluster) []float64 {
	var connections atomic.Int64
	dial := func(_ context.Context, address string) (net.Conn, error) {
		connections.Add(1)
		return net.Dial("tcp", address)
	}
	client := c.members[0].connect(ctx, withDialer(dial))
	defer client.Close()
	failed := runConcurrently(10, 100, func(n int) error {
		requestCtx, cancel := context.WithTimeout(ctx, time.Minute+time.Duration(n)*time.Millisecond)
		defer cancel()
		var err error
		switch rand.IntN(4) {
		case 0:
			_, err = client.Put(requestCtx, "deadlines", strconv.Itoa(n))
		case 1:
			_, err = client.Get(requestCtx, "deadlines")
		case 2:
			_, err = client.Txn(requestCtx).Then(clientv3.OpGet("deadlines")).Commit()
		case 3:
			_, err = client.TimeToLive(requestCtx, 1)
		}
		return err
	})
	return []float64{failed, float64(connections.Load() - 1)}
}

// runConcurrently sends numbered requests from several goroutines. It returns the number of
// failures and prints the first error.
func runConcurrently(threads, each int, call func(n int) error) float64 {
	var failed atomic.Int64
	var all sync.WaitGroup
	for thread := range threads {
		all.Go(func() {
			for n := range each {
				if err := call(thread*each + n); err != nil && failed.Add(1) == 1 {
					fmt.Fprintln(os.Stderr, "request failed:", err)
				}
			}
		})
	}
	all.Wait()
	return float64(failed.Load())
}

// A background write workload.
type writes struct {
	// The latest acknowledged revision.
	acknowledged atomic.Int64
	cancel       context.CancelFunc
	all          sync.WaitGroup
}

// startWrites starts writers that repeatedly write the given number of keys, which are numbered
// starting from "0/".
func startWrites(ctx context.Context, client *clientv3.Client, writers, keys int, value string) *writes {
	ctx, cancel := context.WithCancel(ctx)
	w := &writes{cancel: cancel}
	for writer := range writers {
		w.all.Go(func() {
			for n := writer; ctx.Err() == nil; n += writers {
				requestCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
				put, err := client.Put(requestCtx, strconv.Itoa(n%keys)+"/", value)
				cancel()
				if err == nil {
					w.acknowledge(put.Header.Revision)
				}
			}
		})
	}
	return w
}

func (w *writes) acknowledge(revision int64) {
	for old := w.acknowledged.Load(); old < revision; old = w.acknowledged.Load() {
		w.acknowledged.CompareAndSwap(old, revision)
	}
}

func (w *writes) stop() {
	w.cancel()
	w.all.Wait()
}
