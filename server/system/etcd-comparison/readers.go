package main

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func stalledReaders(ctx context.Context, c *cluster) []float64 {
	member := c.members[0]
	client := member.connect(ctx)
	defer client.Close()
	_, err := client.Put(ctx, "big/", strings.Repeat("x", 1_000_000))
	check(err)
	read := func(client *clientv3.Client) error {
		requestCtx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, err := client.Get(requestCtx, "big/", clientv3.WithPrefix())
		return err
	}

	clients := make([]*clientv3.Client, 40)
	for n := range clients {
		clients[n] = member.connect(ctx)
		defer clients[n].Close()
	}
	concurrentFailures := runConcurrently(400, 1, func(n int) error { return read(clients[n%len(clients)]) })

	stalledCtx, cancelStalled := context.WithCancel(ctx)
	defer cancelStalled()
	for range 40 {
		go stopReading(stalledCtx, member, read)
	}
	time.Sleep(2 * time.Second)
	stalledFailures := runConcurrently(100, 1, func(int) error {
		_, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		return err
	})
	return []float64{concurrentFailures, stalledFailures}
}

// stopReading sends a request for 10 MB of data and never reads the response.
func stopReading(ctx context.Context, member *member, read func(*clientv3.Client) error) {
	var stopped atomic.Bool
	dial := func(_ context.Context, address string) (net.Conn, error) {
		connection, err := net.Dial("tcp", address)
		return stallableConn{connection, ctx, &stopped}, err
	}
	client := member.connect(ctx, withDialer(dial))
	defer client.Close()
	client.Get(ctx, "first")
	stopped.Store(true)
	runConcurrently(10, 1, func(int) error { return read(client) })
}

// A connection whose reads can be blocked.
type stallableConn struct {
	net.Conn
	ctx     context.Context
	stopped *atomic.Bool
}

func (u stallableConn) Read(into []byte) (int, error) {
	if u.stopped.Load() {
		<-u.ctx.Done()
	}
	return u.Conn.Read(into)
}
