package main

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// The benchmark ends before the first snapshot.
type hashicorpCounter struct{ count uint64 }

func (c *hashicorpCounter) Apply(*raft.Log) any                 { c.count++; return c.count }
func (c *hashicorpCounter) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (c *hashicorpCounter) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }

type hashicorp struct{ *raft.Raft }

func (r hashicorp) isLeader() bool             { return r.State() == raft.Leader }
func (r hashicorp) write(command []byte) error { return r.Apply(command, 0).Error() }

func startHashicorp(id int, dir string, addresses []string) replica {
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = raft.ServerID(addresses[id-1]), "ERROR"
	config.BatchApplyCh, config.MaxAppendEntries = true, 1024
	// The default lease of 500 ms is shorter than the longest round trip. A lease must not exceed
	// the other two timeouts.
	config.LeaderLeaseTimeout = 2 * time.Second
	config.HeartbeatTimeout, config.ElectionTimeout = config.LeaderLeaseTimeout, config.LeaderLeaseTimeout
	log := must(wal.Open(dir))
	network := &raft.NetworkTransportConfig{MaxPool: 3, Timeout: 10 * time.Second}
	// The default of two requests in flight suits only networks with a short round trip.
	if !strings.HasPrefix(addresses[id-1], "127.") {
		network.MaxRPCsInFlight = 130
	}
	transport := must(raft.NewTCPTransportWithConfig(addresses[id-1], nil, network))
	snapshots := raft.NewDiscardSnapshotStore()
	var members raft.Configuration
	for _, address := range addresses {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)})
	}
	must(0, raft.BootstrapCluster(config, log, log, snapshots, transport, members))
	return hashicorp{must(raft.NewRaft(config, &hashicorpCounter{}, must(raft.NewLogCache(2048, log)), log, snapshots, transport))}
}
