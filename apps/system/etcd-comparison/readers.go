package main

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func clientsThatDontRead(ctx context.Context, c *cluster) []float64 {
	member := c.members[0]
	client := member.connect(ctx)
	defer client.Close()
	_, err := client.Put(ctx, "big/", strings.Repeat("x", 1_000_000))
	check(err)
	read := func(client *clientv3.Client) error {
		within, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, err := client.Get(within, "big/", clientv3.WithPrefix())
		return err
	}

	clients := make([]*clientv3.Client, 40)
	for n := range clients {
		clients[n] = member.connect(ctx)
		defer clients[n].Close()
	}
	atSameMoment := atOnce(400, 1, func(n int) error { return read(clients[n%len(clients)]) })

	leaving, leave := context.WithCancel(ctx)
	defer leave()
	for range 40 {
		go stopReading(leaving, member, read)
	}
	time.Sleep(2 * time.Second)
	beside := atOnce(100, 1, func(int) error {
		_, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		return err
	})
	return []float64{atSameMoment, beside}
}

// stopReading sends a request for 10 MB of data and never reads the response.
func stopReading(ctx context.Context, member *member, read func(*clientv3.Client) error) {
	var stopped atomic.Bool
	dial := func(_ context.Context, address string) (net.Conn, error) {
		connection, err := net.Dial("tcp", address)
		return unread{connection, ctx, &stopped}, err
	}
	client := member.connect(ctx, dialing(dial))
	defer client.Close()
	client.Get(ctx, "first")
	stopped.Store(true)
	atOnce(10, 1, func(int) error { return read(client) })
}

// A connection whose reads can be blocked.
type unread struct {
	net.Conn
	ctx     context.Context
	stopped *atomic.Bool
}

func (u unread) Read(into []byte) (int, error) {
	if u.stopped.Load() {
		<-u.ctx.Done()
	}
	return u.Conn.Read(into)
}
