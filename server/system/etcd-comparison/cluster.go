package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// A cluster is a set of members that are managed by server/system/cluster.py.
type cluster struct {
	launcher  *exec.Cmd
	requests  io.WriteCloser
	responses *bufio.Reader
	command   []string
	members   []*member
}

type member struct {
	cluster                       *cluster
	name, dir, log, address, peer string
}

func startCluster(command []string) *cluster {
	launcher := exec.Command("server/system/cluster.py")
	launcher.Stderr = os.Stderr
	requests, err := launcher.StdinPipe()
	check(err)
	responses, err := launcher.StdoutPipe()
	check(err)
	check(launcher.Start())
	command = append(command, "--heartbeat-interval=100", "--election-timeout=1000", "--snapshot-count=1000", "--bcrypt-cost=4")
	c := &cluster{launcher: launcher, requests: requests, responses: bufio.NewReader(responses), command: command}
	for _, name := range []string{"one", "two", "three"} {
		urls, path := c.request("add", name), filepath.Join(c.request("dir")[0], name)
		c.members = append(c.members, &member{c, name, path + "/data", path + ".log", strings.TrimPrefix(urls[0], "http://"), urls[1]})
	}
	for _, m := range c.members {
		m.start()
	}
	return c
}

// request sends one request to the launcher, and returns the fields of the response.
func (c *cluster) request(fields ...string) []string {
	fmt.Fprintln(c.requests, strings.Join(fields, "\t"))
	response, err := c.responses.ReadString('\n')
	check(err)
	return strings.Split(strings.TrimSuffix(response, "\n"), "\t")
}

func (c *cluster) close() {
	c.requests.Close()
	check(c.launcher.Wait())
}

func (c *cluster) waitUntilWritable(ctx context.Context) {
	for _, m := range c.members {
		client := m.connect(ctx)
		until(ctx, func() bool {
			requestCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			_, err := client.Put(requestCtx, "first", m.name)
			return err == nil
		})
		client.Close()
	}
}

// logTails returns the end of each member's log.
func (c *cluster) logTails() string {
	var tails strings.Builder
	for _, m := range c.members {
		log, _ := os.ReadFile(m.log)
		fmt.Fprintf(&tails, "%s: %s\n", m.name, log[max(0, len(log)-1000):])
	}
	return tails.String()
}

func (m *member) start(flags ...string) {
	m.cluster.request(slices.Concat([]string{"start", m.name}, m.cluster.command, flags)...)
}

func (m *member) kill() {
	m.cluster.request("kill", m.name)
}

// connect waits until this member is listening, and returns a client that uses only this member.
func (m *member) connect(ctx context.Context, options ...func(*clientv3.Config)) *clientv3.Client {
	until(ctx, func() bool {
		connection, err := net.Dial("tcp", m.address)
		if err == nil {
			connection.Close()
		}
		return err == nil
	})
	retry := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}}
	config := clientv3.Config{
		Context:     ctx,
		Endpoints:   []string{m.address},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(retry)},
	}
	for _, option := range options {
		option(&config)
	}
	client, err := clientv3.New(config)
	check(err)
	return client
}

func withDialer(dial func(ctx context.Context, address string) (net.Conn, error)) func(*clientv3.Config) {
	return func(config *clientv3.Config) {
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(dial))
	}
}
