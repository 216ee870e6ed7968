package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// adminNode returns nodes 7 to 10 at cluster version 2, and a status in which node 10 has a state
// and four replicas.
func adminNode(t *testing.T, state adminapi.NodeState) *fakenode.Node {
	node := fakenode.ThreeNodes()
	node.AddBroker(10, "")
	if err := node.Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	node.ClusterStatus = adminapi.Status{Version: 2, ReportedBy: 7, Current: true, Nodes: []adminapi.Node{
		{ID: 7, State: adminapi.NodeActive}, {ID: 9, State: adminapi.NodeActive}, {ID: 10, State: state, Replicas: 4},
	}}
	return node
}

// serveAdmin serves a fake node on a loopback port, which becomes the address of all its brokers.
// After crash the port stays bound, and closes every connection.
func serveAdmin(t *testing.T, node *fakenode.Node) (address string, crash func()) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range node.Brokers() {
		node.Apply(&metadata.RegisterNode{Node: b.ID, Nonce: metadata.ID{99}, Host: "127.0.0.1", Port: int32(l.Addr().(*net.TCPAddr).Port)})
	}
	crashing := &crashingListener{Listener: l}
	crashing.crashed, crash = context.WithCancel(t.Context())
	t.Cleanup(servertest.StartOn(t, server.Config{}, node, crashing).Stop)
	return l.Addr().String(), crash
}

type crashingListener struct {
	net.Listener
	crashed context.Context
}

func (l *crashingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		context.AfterFunc(l.crashed, func() { _ = conn.Close() })
	}
	return conn, err
}

// watchedWriter collects text, and calls onWrite for each write.
type watchedWriter struct {
	mu      sync.Mutex
	text    strings.Builder
	onWrite func(text string)
}

func (w *watchedWriter) Write(p []byte) (int, error) {
	if w.onWrite != nil {
		w.onWrite(string(p))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(p)
}

func (w *watchedWriter) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

func adminEnv(answer string) (env cmdutil.Env, stdout *bytes.Buffer, stderr *watchedWriter) {
	stdout, stderr = new(bytes.Buffer), new(watchedWriter)
	return cmdutil.Env{In: strings.NewReader(answer), InTerminal: answer != "", Out: stdout, Err: stderr, Prompt: stderr, Now: time.Now}, stdout, stderr
}

func TestDecommissionNeedsConfirmation(t *testing.T) {
	for _, x := range []struct {
		name, answer string
		node         int32
		yes          bool
		want         string // in the error; "" for success
	}{
		{"confirmed", "y\n", 10, false, ""},
		{"--yes", "", 10, true, ""},
		{"declined", "\n", 10, false, "not confirmed"},
		{"no terminal", "", 10, false, "pass --yes"},
		{"unknown node", "y\n", 4, false, "the cluster has nodes 7,9,10"},
	} {
		node := adminNode(t, adminapi.NodeActive)
		address, _ := serveAdmin(t, node)
		env, _, stderr := adminEnv(x.answer)
		err := runIn(t.Context(), env, "node decommission -b", address, fmt.Sprint(x.node), fmt.Sprint("--yes=", x.yes))
		n, _ := node.Topics().Node(10)
		if (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) || (n.State == metadata.NodeDecommissioning) != (err == nil) {
			t.Errorf("%s: error %v, state %s; want %q", x.name, err, n.State, x.want)
		}
		if explained := strings.Contains(stderr.String(), "this moves 4 replicas"); explained != (!x.yes && x.node == 10) {
			t.Errorf("%s: stderr = %q", x.name, stderr.String())
		}
	}
}

func TestRejectedDecommissionAsksNothing(t *testing.T) {
	node := adminNode(t, adminapi.NodeActive)
	if err := node.ChangeNodeState(t.Context(), 10, "", metadata.NodeDecommissioning); err != nil {
		t.Fatal(err)
	}
	address, _ := serveAdmin(t, node)
	env, _, stderr := adminEnv("y\n")
	err := runIn(t.Context(), env, "node decommission 9 -b", address)
	if err == nil || !strings.Contains(err.Error(), "only 2 nodes would stay") || stderr.String() != "" {
		t.Errorf("error %v, stderr %q; want the replication factor as the reason, and no question", err, stderr.String())
	}
}

func TestDrainLeavesDecommissionAlone(t *testing.T) {
	address, _ := serveAdmin(t, adminNode(t, adminapi.NodeDecommissioning))
	for _, cancel := range []bool{false, true} {
		env, _, _ := adminEnv("")
		err := runIn(t.Context(), env, "node drain 10 -b", address, fmt.Sprint("--cancel=", cancel))
		if err == nil || !strings.Contains(err.Error(), "decommission 10 --cancel") {
			t.Errorf("cancel = %v: error %v, want the command that cancels the decommission", cancel, err)
		}
	}
}

// Another operator decommissions the node after the command has seen it drained.
func TestCancelOfDrainLosesRaceWithDecommission(t *testing.T) {
	node := adminNode(t, adminapi.NodeDrained)
	if err := node.ChangeNodeState(t.Context(), 10, "", metadata.NodeDecommissioning); err != nil {
		t.Fatal(err)
	}
	address, _ := serveAdmin(t, node)
	env, _, _ := adminEnv("")
	err := runIn(t.Context(), env, "node drain 10 --cancel -b", address)
	if err == nil || !strings.Contains(err.Error(), "node 10 is decommissioning, not drained") {
		t.Errorf("error = %v, want a conflict", err)
	}
}

func TestRebalanceSaysWhatItLeavesOut(t *testing.T) {
	node := adminNode(t, adminapi.NodeActive)
	node.ClusterStatus.Nodes[0].Up, node.ClusterStatus.Nodes[1].Up = true, true
	node.Mu.Lock()
	topic := node.PlaceTopic("pinned", [][]int32{{7}}, nil)
	node.Mu.Unlock()
	node.Apply(&metadata.Reassign{Moves: []metadata.Move{{PartitionID: metadata.PartitionID{Topic: topic.ID}, Nodes: []int32{7}, Pinned: true}}})
	address, _ := serveAdmin(t, node)
	for _, include := range []bool{false, true} {
		env, _, stderr := adminEnv("")
		err := runIn(t.Context(), env, "cluster rebalance -b", address, fmt.Sprint("--include-pinned=", include))
		if got := stderr.String(); err != nil || !strings.Contains(got, "no response from node 10") || strings.Contains(got, "leaving out 1 partition") == include {
			t.Errorf("IncludePinned = %t: error %v, stderr %q", include, err, got)
		}
	}
}

// No further move is planned in any of these cases, as when the target node has died.
func TestRebalanceWaitChecksWhereThePartitionIs(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		end   func(*fakenode.Node, metadata.Move)
		fails bool
		want  string
	}{
		"finished": {end: finishMove, want: "no partition is moving any more"},
		"canceled": {end: func(*fakenode.Node, metadata.Move) {}, fails: true, want: "t/0 is still on nodes 7,8,9"},
		"topic deleted": {
			end:  func(node *fakenode.Node, m metadata.Move) { node.Apply(&metadata.DeleteTopic{Name: "t", ID: m.Topic}) },
			want: "cannot check the moves of 1 partition",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := adminNode(t, adminapi.NodeActive)
			node.Mu.Lock()
			topic := node.PlaceTopic("t", [][]int32{{7, 8, 9}}, nil)
			node.Mu.Unlock()

			move := metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID}, Nodes: []int32{7, 8, 10}}
			node.BalancingMoves = []metadata.Move{move}
			node.ClusterStatus.Moving = 1
			address, _ := serveAdmin(t, node)

			env, stdout, stderr := adminEnv("")
			stderr.onWrite = func(text string) {
				if strings.Contains(text, "1 partition moving") {
					test.end(node, move)
					node.Mu.Lock()
					defer node.Mu.Unlock()
					node.ClusterStatus.Moving = 0
				}
			}

			err := runIn(t.Context(), env, "cluster rebalance --wait -b", address)
			if got := fmt.Sprint(stdout, stderr.String(), err); (err != nil) != test.fails || !strings.Contains(got, test.want) {
				t.Errorf("output and error = %q, want %q and failure %t", got, test.want, test.fails)
			}
		})
	}
}

func finishMove(node *fakenode.Node, m metadata.Move) {
	node.Apply(&metadata.Reassign{Moves: []metadata.Move{m}})

	p, _ := node.Topics().Placement(m.PartitionID)
	report := metadata.Report{PartitionID: m.PartitionID, Revision: p.Revision, Index: p.Index + 1, Voters: p.Wanted}
	node.Apply(&metadata.ReportMembers{Reports: []metadata.Report{report}})
}

func TestWaitEndsWithoutItsGoal(t *testing.T) {
	t.Parallel()
	for _, interrupted := range []bool{true, false} {
		node := adminNode(t, adminapi.NodeDecommissioning)
		address, _ := serveAdmin(t, node)
		ctx, cancel := context.WithCancel(t.Context())
		env, _, stderr := adminEnv("")
		want := "only the wait has ended"
		if stderr.onWrite = func(string) { cancel() }; !interrupted {
			want, stderr.onWrite = "another operator canceled", func(string) {
				node.Mu.Lock()
				defer node.Mu.Unlock()
				node.ClusterStatus.Nodes = []adminapi.Node{{ID: 10, State: adminapi.NodeActive}}
			}
		}
		err := runIn(ctx, env, "node decommission 10 --wait -b", address)
		if cancel(); err == nil || errors.Is(err, cmdutil.ErrInterrupted) != interrupted || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
		if got := stderr.String(); got != "oncemq: 0 %: 4 replicas left\n" {
			t.Errorf("stderr = %q, want one plain line", got)
		}
	}
}

// A moving partition lists its old and its new replicas, but has neither a higher replication
// factor nor too few replicas in sync.
func TestReplicationFactorDuringMove(t *testing.T) {
	node := adminNode(t, adminapi.NodeActive)
	node.Mu.Lock()
	topic := node.PlaceTopic("moving", [][]int32{{fakenode.ID, 8, 9}}, nil)
	node.Mu.Unlock()
	node.SetLeader("moving", 0, fakenode.ID, 1, fakenode.ID, 8, 9)
	err := node.Reassign(t.Context(), []metadata.Move{{PartitionID: metadata.PartitionID{Topic: topic.ID}, Nodes: []int32{fakenode.ID, 8, 10}}})
	if err != nil {
		t.Fatal(err)
	}
	address, _ := serveAdmin(t, node)
	describe := "topic describe moving --json -b " + address
	env, stdout, _ := adminEnv("")
	if err := runIn(t.Context(), env, describe); err != nil {
		t.Fatal(err)
	}
	var got adminclient.Topic
	if err := json.Unmarshal(stdout.Bytes(), &got); err != nil || got.ReplicationFactor != 3 || len(got.Partitions[0].Replicas) != 4 {
		t.Errorf("output %s, %v; want replication factor 3 and four replicas", stdout, err)
	}
	stdout.Reset()
	if err := runIn(t.Context(), env, describe, "--under-replicated"); err != nil || stdout.Len() > 0 {
		t.Errorf("under-replicated partitions: %s, %v; want none", stdout, err)
	}
	env, _, stderr := adminEnv("")
	alter := "topic alter moving --config min.insync.replicas=4 --dry-run -b " + address
	if err := runIn(t.Context(), env, alter); err != nil || !strings.Contains(stderr.String(), "exceeds the replication factor 3") {
		t.Errorf("alter: %v, stderr %q; want a warning about min.insync.replicas", err, stderr.String())
	}
}

// The node that responds has not been upgraded, so it takes the cluster version for the newest.
func TestFinalizeThroughOutdatedNodeFails(t *testing.T) {
	node := adminNode(t, adminapi.NodeActive)
	for i, version := range []int16{2, 3, 3} {
		node.ClusterStatus.Nodes[i].Up, node.ClusterStatus.Nodes[i].VersionMax = true, &version
	}
	address, _ := serveAdmin(t, node)
	env, stdout, _ := adminEnv("")
	err := runIn(t.Context(), env, "cluster finalize --yes -b", address)
	if want := "version 3 is not supported by node 7"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error %v, stdout %q; want %q", err, stdout, want)
	}
}
