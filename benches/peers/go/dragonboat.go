package main

import (
	"context"
	"errors"
	"io"
	"time"

	db "github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"
)

const shard = 1

// Snapshots are disabled by default.
type dragonboatCounter struct{ count uint64 }

func newDragonboatCounter(_, _ uint64) sm.IStateMachine { return &dragonboatCounter{} }

func (c *dragonboatCounter) Update(sm.Entry) (sm.Result, error) {
	c.count++
	return sm.Result{Value: c.count}, nil
}
func (c *dragonboatCounter) Lookup(any) (any, error) { return c.count, nil }
func (c *dragonboatCounter) Close() error            { return nil }
func (c *dragonboatCounter) SaveSnapshot(io.Writer, sm.ISnapshotFileCollection, <-chan struct{}) error {
	return errors.ErrUnsupported
}
func (c *dragonboatCounter) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error {
	return errors.ErrUnsupported
}

type dragonboat struct {
	*db.NodeHost
	id      uint64
	session *client.Session
}

func (r dragonboat) isLeader() bool {
	leader, _, isKnown, err := r.GetLeaderID(shard)
	return err == nil && isKnown && leader == r.id
}

func (r dragonboat) write(command []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := r.SyncPropose(ctx, r.session, command)
	return err
}

func dragonboatMembers(addresses []string) map[uint64]string {
	members := map[uint64]string{}
	for index, address := range addresses {
		members[uint64(index+1)] = address
	}
	return members
}

func startDragonboat(id int, dir string, addresses []string) replica {
	expert := config.GetDefaultExpertConfig()
	expert.LogDB, expert.LogDBFactory = config.GetSmallMemLogDBConfig(), tan.Factory
	// dragonboat has no default timeouts. It gets our heartbeat and hashicorp's default election
	// timeout.
	host := must(db.NewNodeHost(config.NodeHostConfig{NodeHostDir: dir, RTTMillisecond: 50, RaftAddress: addresses[id-1], Expert: expert}))
	settings := config.Config{ReplicaID: uint64(id), ShardID: shard, CheckQuorum: true, PreVote: true, ElectionRTT: 20, HeartbeatRTT: 1}
	must(0, host.StartReplica(dragonboatMembers(addresses), false, newDragonboatCounter, settings))
	return dragonboat{host, uint64(id), host.GetNoOPSession(shard)}
}
