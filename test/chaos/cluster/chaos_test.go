//go:build integration

package main

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// newFixture returns a test with one partition and the addresses of three nodes, none of which
// runs.
func newFixture(t *testing.T) *chaosTest {
	t.Helper()
	c := newChaosTest(chaos.New("", io.Discard), config{producers: 1, nodes: 3})
	c.AddTopic(rawclient.Topic{Name: "t", ID: [16]byte{7}}, 1)
	cluster, err := brokerproc.NewCluster(brokerproc.ClusterConfig{Dir: t.TempDir(), Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	c.nodes = chaos.OnceMQ{Cluster: cluster}
	t.Cleanup(func() { _ = cluster.Close() })
	c.routes = newRoutes(c)
	c.producers = []producer{newProducer(c, 0)}
	return c
}

func TestParseFlags(t *testing.T) {
	for _, args := range []string{"x", "--partitions 0", "--producers 65", "--nodes 0", "--rate -1", "--duration -1s", "--p99 -1s",
		"--faults flood", "--faults kill,", "--nodes 1 --faults isolate",
		"--nodes 2 --faults hung-disk", "--kafka --faults slow-disk", "--kafka --keys", "--kafka --binary oncemq"} {
		if _, err := parseFlags(chaos.New("", io.Discard), strings.Fields(args)); err == nil {
			t.Errorf("parseFlags(%q) succeeded, want an error", args)
		}
	}
	cfg, err := parseFlags(chaos.New("", io.Discard), []string{"--faults", "pause,kill,pause"})
	if err != nil || !slices.Equal(cfg.faults, []kind{pause, kill}) {
		t.Errorf("%+v, %v", cfg, err)
	}
	for args, want := range map[string]int{"": len(kinds), "--faults none": 0, "--nodes 1": 4, "--nodes 2": 9, "--kafka": 11} {
		if cfg, err := parseFlags(chaos.New("", io.Discard), strings.Fields(args)); err != nil || len(cfg.faults) != want {
			t.Errorf("%q: faults %v, %v", args, cfg.faults, err)
		}
	}
}

// Each round has every kind once, with the chosen node and a duration within the limits. The same
// seed gives the same faults.
func TestSchedule(t *testing.T) {
	leader := func(rng *rand.Rand) int { return rng.IntN(3) }
	one, other := newSchedule(rand.New(rand.NewPCG(9, 0)), kinds), newSchedule(rand.New(rand.NewPCG(9, 0)), kinds)
	var nodes [3]int
	for round := range 50 {
		seen := make(map[kind]bool)
		for range kinds {
			f := one.next(leader)
			if again := other.next(leader); f != again {
				t.Fatalf("round %d: the same seed gave %v and %v", round, f, again)
			}
			seen[f.kind] = true
			switch {
			case slices.Contains([]kind{killAll, transfer, slowDisks, retryStorm}, f.kind) != (f.node == -1):
				t.Errorf("%v has node %d", f, f.node)
			case f.node >= 0:
				nodes[f.node]++
			}
			longest := cmp.Or(map[kind]time.Duration{slowStart: maxSlowStart, retryStorm: maxStormTime}[f.kind], maxFaultTime)
			if f.duration > longest || f.kind == kill && f.duration > maxDowntime || (f.kind == pause || f.kind == isolate) && f.duration < minFaultTime {
				t.Errorf("%v lasts %v", f, f.duration)
			}
			if f.kind == slow && f.slowed == (brokerproc.Condition{}) {
				t.Errorf("%v is not slow", f)
			}
			if f.String() == "" {
				t.Error("fault has an empty description")
			}
		}
		if len(seen) != len(kinds) {
			t.Fatalf("round %d has only %v", round, seen)
		}
	}
	if slices.Min(nodes[:]) < 40 {
		t.Errorf("faults per node = %v, want at least 40 each", nodes)
	}
}

func TestProbeMeasuresLongestOutage(t *testing.T) {
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	for _, test := range []struct {
		name            string
		successes       []int
		floor, from, to int
		want            int
	}{
		{"no gap", []int{0, 20, 40, 60, 80}, 0, 30, 70, 20},
		{"gap within the fault", []int{0, 20, 900, 920}, 0, 30, 1000, 880},
		{"gap overlaps the start", []int{0, 500, 520}, 0, 400, 520, 500},
		{"gap overlaps the end", []int{0, 20, 40, 900}, 0, 30, 100, 860},
		{"gap before the fault", []int{0, 500, 520, 540}, 0, 510, 540, 20},
		{"gap after the fault", []int{0, 20, 40, 900}, 0, 10, 30, 20},
		{"all nodes were down", []int{0, 20, 900, 920}, 700, 30, 1000, 200},
		{"no successes", nil, 0, 30, 70, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := &probe{}
			for _, ms := range test.successes {
				p.success(at(ms))
			}
			for range 2 { // discarding old successes must not change the result
				if got, _ := p.outage(at(test.floor), at(test.from), at(test.to)); got != time.Duration(test.want)*time.Millisecond {
					t.Errorf("outage = %v, want %d ms", got, test.want)
				}
			}
		})
	}
}

func TestOutageLimits(t *testing.T) {
	o := newOutages()
	if err := o.checkLimits(time.Nanosecond, time.Nanosecond); err != nil {
		t.Errorf("checkLimits without samples = %v, want nil", err)
	}
	for i := range 100 {
		o.add(kill, ofLeader, time.Duration(i+1)*time.Millisecond)
	}
	o.add(pause, ofOthers, 200*time.Millisecond)
	o.add(killAll, ofAll, time.Hour)
	o.add(killMost, ofAll, time.Hour)
	for _, test := range []struct {
		p99, worst time.Duration
		problem    string
	}{
		{99 * time.Millisecond, 200 * time.Millisecond, ""},
		{0, 0, ""},
		{98 * time.Millisecond, 0, "p99 outage is 99ms"},
		{0, 199 * time.Millisecond, "longest outage is 200ms"},
	} {
		err := o.checkLimits(test.p99, test.worst)
		if (err == nil) != (test.problem == "") || err != nil && !strings.Contains(err.Error(), test.problem) {
			t.Errorf("checkLimits(%v, %v) = %v, want %q", test.p99, test.worst, err, test.problem)
		}
	}
	table := strings.Fields(o.String())
	for _, want := range []string{"kill", "50ms", "99ms", "100ms", "pause", "200ms", "kill-all", "1h0m0s"} {
		if !slices.Contains(table, want) {
			t.Errorf("the table has no %s:\n%v", want, o)
		}
	}
}

// zeroWidth returns a frame, an entry that takes up no offsets.
func zeroWidth(size int) []byte {
	b := make([]byte, size)
	binary.BigEndian.PutUint64(b, 1<<63|5)
	binary.BigEndian.PutUint32(b[entryLength:], uint32(size-entryBody))
	return b
}

func TestReadReplica(t *testing.T) {
	stored := func(base batch.Offset, text string) []byte {
		b := rawclient.Plain([]byte(text))
		b.BaseOffset = base
		return b.Bytes()
	}
	dir := t.TempDir()
	write := func(name string, parts ...[]byte) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), slices.Concat(parts...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("00000000000000000002.log", zeroWidth(136), stored(0, "a"), zeroWidth(40), stored(1, "b"), make([]byte, 100))
	write("00000000000000000005.log", zeroWidth(136), stored(2, "c"))
	write("00000000000000000005.idx", []byte("no segment"))
	log, err := readReplica(dir)
	if err != nil || len(log) != 3 || log[2].base != 2 {
		t.Fatalf("read %+v, %v", log, err)
	}
	if problem := difference(log, slices.Clone(log)); problem != "" {
		t.Errorf("a log differs from itself: %s", problem)
	}
	other := slices.Clone(log)
	other[1].sum++
	for _, problem := range []string{difference(log, other), difference(log, log[:2]), difference(log[:1], log)} {
		if problem == "" {
			t.Error("difference not detected")
		}
	}
	for name, bad := range map[string][]byte{"cut": stored(3, "d")[:65], "noise": []byte("this is no entry, and it goes on for a while")} {
		write("00000000000000000006.log", zeroWidth(136), bad)
		if _, err := readReplica(dir); err == nil {
			t.Errorf("%s: readReplica succeeded, want an error", name)
		}
	}
}

// metadata returns a metadata response in which node i has broker ID i+1.
func metadata(c *chaosTest, leader, epoch int32, replicas, inSync []int32) *kmsg.MetadataResponse {
	a := kmsg.NewPtrMetadataResponse()
	a.ControllerID = 2
	for i, addr := range c.nodes.Addrs() {
		host, port, _ := strings.Cut(addr, ":")
		b := kmsg.NewMetadataResponseBroker()
		b.NodeID, b.Host = int32(i+1), host
		for _, digit := range port {
			b.Port = b.Port*10 + digit - '0'
		}
		a.Brokers = append(a.Brokers, b)
	}
	topic := kmsg.NewMetadataResponseTopic()
	topic.Topic, topic.TopicID = kmsg.StringPtr("t"), [16]byte{7}
	p := kmsg.NewMetadataResponseTopicPartition()
	p.Leader, p.LeaderEpoch, p.Replicas, p.ISR = leader, epoch, replicas, inSync
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}

var three = []int32{3, 1, 2}

func TestRoutes(t *testing.T) {
	c := newFixture(t)
	r := c.routes
	now := time.Now()
	report := func(node int, leader, epoch int32, inSync []int32) {
		r.update(node, now, metadata(c, leader, epoch, three, inSync))
	}
	if r.leader(0) != noNode || r.settled(now) || r.controller() != noNode {
		t.Error("routes knows a leader or controller before any response")
	}
	report(0, 1, 4, three)
	report(1, 2, 5, three)
	report(2, -1, 6, three) // this node knows of the election but not the winner
	if r.leader(0) != 1 || r.controller() != 1 {
		t.Errorf("leader %d, controller %d, want 1 and 1", r.leader(0), r.controller())
	}
	if r.notPreferred() != 0 {
		t.Error("notPreferred missed that the preferred node 3 does not lead")
	}
	if r.settled(now) || r.why() == "" {
		t.Error("settled although the nodes disagree")
	}
	report(0, 3, 6, three)
	report(1, 3, 6, three)
	report(2, 3, 6, three[:2])
	if r.settled(now) {
		t.Error("settled although a replica is out of sync")
	}
	report(2, 3, 6, three)
	if !r.settled(now) || r.leader(0) != 2 {
		t.Errorf("not settled: %s; leader %d", r.why(), r.leader(0))
	}
	if r.settled(now.Add(1)) {
		t.Error("settled on stale responses")
	}
	if r.notPreferred() != noNode {
		t.Error("notPreferred returned a partition that its preferred replica leads")
	}
	fakebroker.WantError(t, c.Err(), "")
	report(1, 2, 6, three)
	fakebroker.WantError(t, c.Err(), "two leaders in epoch 6")
}

func TestInvalidMetadataIsViolation(t *testing.T) {
	for name, change := range map[string]func(*kmsg.MetadataResponse){
		"unknown":        func(a *kmsg.MetadataResponse) { a.Topics[0].ErrorCode = 3 },
		"missing":        func(a *kmsg.MetadataResponse) { a.Topics = nil },
		"wrong topic ID": func(a *kmsg.MetadataResponse) { a.Topics[0].TopicID = [16]byte{8} },
	} {
		c := newFixture(t)
		a := metadata(c, 1, 1, three, three)
		change(a)
		c.routes.update(0, time.Now(), a)
		if c.Err() == nil {
			t.Errorf("%s: no violation", name)
		}
	}
	c := newFixture(t)
	a := metadata(c, 1, 1, three, three)
	a.Topics[0].ErrorCode, a.Topics[0].Partitions = codeLeaderNotAvailable, nil
	c.routes.update(0, time.Now(), a)
	fakebroker.WantError(t, c.Err(), "")
}

// The window holds two batches: the first acknowledged at offset 0, the second unacknowledged.
func TestConfirmChecksRetryResponses(t *testing.T) {
	produced, invalid := fakebroker.Produced, rawproducer.ErrInvalidResponse
	for _, test := range []struct {
		name      string
		responses []kmsg.Response
		violation string
		err       error
	}{
		{"same offsets twice", []kmsg.Response{produced(0, 0), produced(0, 7), produced(0, 0), produced(0, 7)}, "", nil},
		{"different offset", []kmsg.Response{produced(0, 1), produced(0, 7)}, "retry got offset 1", invalid},
		{"not leader", []kmsg.Response{produced(6, -1), produced(6, -1)}, "", rawproducer.ErrRejected},
		{"elected between the batches", []kmsg.Response{produced(6, -1), produced(45, -1)}, "", rawproducer.ErrRetry},
		{"stored after an unknown outcome", []kmsg.Response{produced(20, -1), produced(0, 7)}, "", rawproducer.ErrRetry},
		{"out of order", []kmsg.Response{produced(45, -1)}, "error code 45", invalid},
		{"out of order after a success", []kmsg.Response{produced(0, 0), produced(45, -1)}, "error code 45", invalid},
		{"fenced after a timeout", []kmsg.Response{produced(7, -1), produced(47, -1)}, "error code 47", invalid},
		{"unknown topic", []kmsg.Response{produced(3, -1)}, "error code 3", invalid},
		{"storage error", []kmsg.Response{produced(56, -1)}, "error code 56", invalid},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newFixture(t)
			p := c.producers[0]
			p.Begin(4, 0)
			if err := p.Ack(p.Next(0), 0); err != nil {
				t.Fatal(err)
			}
			p.Next(0)
			conn, _ := fakebroker.Client(t, test.responses...)
			if err := p.Confirm(conn); !errors.Is(err, test.err) {
				t.Errorf("Confirm = %v, want %v", err, test.err)
			}
			fakebroker.WantError(t, c.Err(), test.violation)
		})
	}
}
