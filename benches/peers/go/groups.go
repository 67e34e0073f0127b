package main

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	db "github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/vfs"
)

// The number of goroutines that start groups, each of which waits for the disk.
const starters = 16

// groupHost runs many counters on dragonboat. The id of a group's shard is one higher, because
// dragonboat reserves zero.
type groupHost struct {
	*db.NodeHost
	id, groups, hosts uint64
}

// serveGroups takes the arguments SHARDS SYNC_DELAY_MS GROUPS ID DIRECTORY ADDRESS...
// ../hosts.py describes the protocol, and ../compare-groups the requests.
func serveGroups(arguments []string) {
	numbers, dir, addresses := parseNumbers(arguments[:4]), arguments[4], arguments[5:]
	shards, syncDelay, groups, id := numbers[0], milliseconds(numbers[1]), numbers[2], numbers[3]
	for _, name := range []string{"config", "dragonboat", "logdb", "pebblekv", "raft", "raftpb", "registry", "rsm", "transport"} {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	settings := config.NodeHostConfig{NodeHostDir: dir, RTTMillisecond: 100, RaftAddress: addresses[id-1], Expert: expertConfig(shards, syncDelay)}
	host := groupHost{must(db.NewNodeHost(settings)), id, groups, uint64(len(addresses))}
	host.startGroups(dragonboatMembers(addresses))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		must(0, json.NewEncoder(os.Stdout).Encode(host.respond(words[0], parseNumbers(words[1:]))))
	}
}

// expertConfig keeps the default log, because tan preallocates 64 MiB for each group. With fewer
// shards, more groups share each sync.
func expertConfig(shards uint64, syncDelay time.Duration) config.ExpertConfig {
	expert := config.GetDefaultExpertConfig()
	expert.LogDB = config.GetSmallMemLogDBConfig()
	expert.LogDB.Shards, expert.Engine.ExecShards, expert.Engine.ApplyShards = shards, shards, shards
	if syncDelay > 0 {
		// dragonboat rejects any wrapper other than an ErrorFS.
		slow := slowFS{vfs.Default, syncDelay}
		expert.FS = vfs.Wrap(slow, slow)
	}
	return expert
}

func (h groupHost) startGroups(members map[uint64]string) {
	concurrently(starters, func(first uint64) {
		for group := first; group < h.groups; group += starters {
			// The election timeout is 1 s, as with a single group.
			settings := config.Config{ReplicaID: h.id, ShardID: group + 1, CheckQuorum: true, PreVote: true, ElectionRTT: 10, HeartbeatRTT: 1}
			must(0, h.StartReplica(members, false, newDragonboatCounter, settings))
		}
	})
}

func (h groupHost) respond(name string, numbers []uint64) any {
	switch name {
	case "write":
		failedHost := append(numbers, 0)[0]
		concurrently(h.groups, func(group uint64) { h.retryWrite(group, failedHost) })
		return nil
	case "leaders":
		return h.balance()
	case "load":
		period, targets := milliseconds(numbers[0]), numbers[1:]
		request := func(client int) error { return h.write(targets[client], 5*time.Second) }
		return len(measure(request, len(targets), 0, period))
	}
	panic("invalid request: " + name)
}

// leader returns zero if the leader is unknown.
func (h groupHost) leader(group uint64) uint64 {
	leader, _, _, _ := h.GetLeaderID(group + 1)
	return leader
}

// balance returns the groups that this host leads and keeps, and starts to transfer the others.
func (h groupHost) balance() []uint64 {
	led := []uint64{}
	for group := range h.groups {
		if h.leader(group) != h.id {
			continue
		}
		if target := group%h.hosts + 1; target == h.id {
			led = append(led, group)
		} else {
			// The next request repeats a transfer that fails.
			_ = h.RequestLeaderTransfer(group+1, target)
		}
	}
	return led
}

func (h groupHost) write(group uint64, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := h.SyncPropose(ctx, h.GetNoOPSession(group+1), make([]byte, 128))
	return err
}

// retryWrite waits for a new leader first, because a write that is forwarded to the failed host
// would be lost, and its timeout would count as part of the failover.
func (h groupHost) retryWrite(group, failedHost uint64) {
	for {
		if leader := h.leader(group); leader != 0 && leader != failedHost && h.write(group, time.Second) == nil {
			return
		}
		time.Sleep(backoff)
	}
}

// slowFS is the injector of an ErrorFS, and delays each sync instead of failing it. It also wraps
// the files that an ErrorFS does not wrap.
type slowFS struct {
	vfs.FS
	syncDelay time.Duration
}

func (fs slowFS) MaybeError(operation vfs.Op) error {
	if operation == vfs.OpSync {
		// Unlike time.Sleep, this blocks the thread, as a sync does.
		remaining := syscall.NsecToTimespec(fs.syncDelay.Nanoseconds())
		for syscall.Nanosleep(&remaining, &remaining) == syscall.EINTR {
		}
	}
	return nil
}

func (fs slowFS) ReuseForWrite(oldName, newName string) (vfs.File, error) {
	return fs.wrap(fs.FS.ReuseForWrite(oldName, newName))
}

func (fs slowFS) OpenForAppend(name string) (vfs.File, error) {
	return fs.wrap(fs.FS.OpenForAppend(name))
}

func (fs slowFS) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return vfs.WrapFile(file, fs), nil
}

// concurrently calls f with each number below count, and waits for all calls.
func concurrently(count uint64, f func(uint64)) {
	var calls sync.WaitGroup
	for number := range count {
		calls.Go(func() { f(number) })
	}
	calls.Wait()
}

func parseNumbers(words []string) (numbers []uint64) {
	for _, word := range words {
		numbers = append(numbers, must(strconv.ParseUint(word, 10, 64)))
	}
	return numbers
}

func milliseconds(count uint64) time.Duration { return time.Duration(count) * time.Millisecond }
