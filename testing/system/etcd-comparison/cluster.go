package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

type cluster struct {
	dir     string
	members []*member
}

type member struct {
	command       []string
	name, dir     string
	address, peer string
	cluster       string
	state         string
	process       *exec.Cmd
}

func startCluster(command []string) *cluster {
	dir, err := os.MkdirTemp("", "beside")
	check(err)
	printed, err := exec.Command("testing/system/free-port", "6").Output()
	check(err)
	ports := strings.Fields(string(printed))
	c := &cluster{dir: dir}
	var initialMembers []string
	for n := range 3 {
		m := &member{command: command, name: fmt.Sprintf("m%d", n), state: "new"}
		m.dir, m.address, m.peer = filepath.Join(dir, m.name), "127.0.0.1:"+ports[n], "http://127.0.0.1:"+ports[n+3]
		initialMembers = append(initialMembers, m.name+"="+m.peer)
		c.members = append(c.members, m)
	}
	for _, m := range c.members {
		m.cluster = strings.Join(initialMembers, ",")
		m.start()
	}
	return c
}

func (c *cluster) end() {
	for _, m := range c.members {
		m.kill()
	}
	os.RemoveAll(c.dir)
}

func (c *cluster) waitUntilItWrites(ctx context.Context) {
	for _, m := range c.members {
		client := m.connect(ctx)
		until(ctx, func() bool {
			within, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			_, err := client.Put(within, "first", m.name)
			return err == nil
		})
		client.Close()
	}
}

// lastWords returns the end of each member's log.
func (c *cluster) lastWords() string {
	var words strings.Builder
	for _, m := range c.members {
		log, _ := os.ReadFile(m.dir + ".log")
		fmt.Fprintf(&words, "%s: %s\n", m.name, log[max(0, len(log)-1000):])
	}
	return words.String()
}

func (m *member) start() {
	log, err := os.OpenFile(m.dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	check(err)
	defer log.Close()
	url := "http://" + m.address
	m.process = exec.Command(m.command[0], append(m.command[1:len(m.command):len(m.command)],
		"--name", m.name, "--data-dir", m.dir, "--initial-cluster", m.cluster, "--initial-cluster-state", m.state,
		"--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer,
		"--heartbeat-interval=100", "--election-timeout=1000", "--snapshot-count=1000", "--bcrypt-cost=4",
	)...)
	m.process.Stdout, m.process.Stderr = log, log
	m.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(m.process.Start())
}

func (m *member) kill() {
	m.process.Process.Kill()
	m.process.Wait()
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

func dialing(dial func(ctx context.Context, address string) (net.Conn, error)) func(*clientv3.Config) {
	return func(config *clientv3.Config) {
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(dial))
	}
}
