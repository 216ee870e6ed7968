//go:build integration

package e2e

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A consumer group resumes at its committed or reset offsets, whichever node a command uses.
func TestGroupCommands(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			t.Parallel()
			groupCommands(t, startClusterWith(t, brokerproc.ClusterConfig{Nodes: nodes, Set: quickGroups}))
		})
	}
}

func groupCommands(t *testing.T, c *brokerproc.Cluster) {
	turn := 0
	next := func() *brokerproc.Broker { turn++; return c.Node(turn % c.Nodes()) }
	topic := createTopic(t, next(), 2)
	group := "group-of-" + topic
	mustRun(t, next(), "a0\na1\na2\n", "produce", topic, "-p", "0")
	mustRun(t, next(), "b0\n", "produce", topic, "-p", "1")
	for _, step := range []struct{ args, want, stderr string }{
		{"consume TOPIC --group GROUP -e", "a0 a1 a2 b0", ""},
		{"consume TOPIC --group GROUP -e", "", ""},
		{"group describe GROUP", "GROUP: Empty, 0 members, protocol consumer, coordinator N, lag 0 " +
			"TOPIC PARTITION COMMITTED END LAG CLIENT HOST MEMBER TOPIC 0 3 3 0 - - - TOPIC 1 1 1 0 - - -", ""},
		{"group reset GROUP --topic TOPIC:0 --to 1", "TOPIC PARTITION COMMITTED NEW TOPIC 0 3 1", "--execute"},
		{"consume TOPIC -G GROUP -e", "", ""},
		{"group reset GROUP --topic TOPIC:0 --to 1 --execute", "TOPIC PARTITION COMMITTED NEW TOPIC 0 3 1", ""},
		{"consume TOPIC -G GROUP -e", "a1 a2", ""},
		{"group reset GROUP --all-topics --shift -2 --execute", "TOPIC PARTITION COMMITTED NEW TOPIC 0 3 1 TOPIC 1 1 0", "TOPIC/1 begins at offset 0"},
		{"consume TOPIC -G GROUP -c 3", "a1 a2 b0", ""},
		{"group reset GROUP --topic TOPIC --to 9 --execute", "TOPIC PARTITION COMMITTED NEW TOPIC 0 3 3 TOPIC 1 1 1", "TOPIC/1 ends at offset 1"},
		{"group reset GROUP --topic TOPIC --to s@-1h --execute", "TOPIC PARTITION COMMITTED NEW TOPIC 0 3 0 TOPIC 1 1 0", ""},
		{"group describe GROUP", "GROUP: Empty, 0 members, protocol consumer, coordinator N, lag 4 " +
			"TOPIC PARTITION COMMITTED END LAG CLIENT HOST MEMBER TOPIC 0 0 3 3 - - - TOPIC 1 0 1 1 - - -", ""},
		{"group delete GROUP --topic TOPIC:1", "deleted offset of group GROUP in TOPIC/1", ""},
		{"consume TOPIC -G GROUP -e -o end", "a0 a1 a2", ""},
		{"group delete GROUP", "deleted group GROUP", ""},
		{"group delete GROUP --if-exists", "group GROUP does not exist", ""},
		{"group reset GROUP --topic TOPIC --to end --execute", "TOPIC PARTITION COMMITTED NEW TOPIC 0 - 3 TOPIC 1 - 1", "group GROUP does not exist yet"},
		{"group delete GROUP --json", `{"group":"GROUP","deleted":true}`, ""},
	} {
		name := strings.NewReplacer("GROUP", group, "TOPIC", topic)
		e := runCLI(t, next(), nil, strings.Fields(name.Replace(step.args))...)
		lines := strings.Split(e.stdout, "\n")
		if strings.HasPrefix(step.args, "consume") {
			// partitions are not ordered relative to each other
			slices.Sort(lines)
		}
		got := strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
		got = regexp.MustCompile(`coordinator \d+`).ReplaceAllString(got, "coordinator N")
		want := strings.ReplaceAll(name.Replace(step.want), topic+" PARTITION", "TOPIC PARTITION")
		if e.code != 0 || got != want || !strings.Contains(e.stderr, name.Replace(step.stderr)) || step.stderr == "" && e.stderr != "" {
			t.Errorf("%s: code %d, stdout\n%s\nwant\n%s\nstderr %q, want %q", name.Replace(step.args), e.code, got, want, e.stderr, step.stderr)
		}
	}
}

// The offsets of a consumer group with members cannot be changed from outside. When a member
// leaves, another resumes after the last record that it printed.
func TestActiveGroupRejectsOffsetChanges(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, "0\n", "produce", topic)
	first := startCLI(t, b, "consume", topic, "-G", topic)
	first.mustPrint("0")
	second := startCLI(t, b, "consume", topic, "-G", topic)
	described := func(want string) {
		pattern := regexp.MustCompile(`^` + topic + `: Stable, ` + want)
		eventually(t, func() (bool, string) {
			out := mustRun(t, b, "", "group", "describe", topic)
			return pattern.MatchString(out), out
		})
	}
	described(`2 members, .*\nTOPIC.*\n` + topic + ` +0 +1 +1 +0 +oncemq +\S+ +oncemq-.*\n- +- +- +- +- +oncemq +\S+ +oncemq-.*\n$`)
	list := `{"group":"` + topic + `","state":"Stable","protocol_type":"consumer","member_count":2,"type":"classic","idle_ms":0}` + "\n"
	if out := mustRun(t, b, "", "group", "list", "--json", "--state", "stable"); !strings.Contains(out, list) {
		t.Errorf("group list = %s, want it to contain %s", out, list)
	}
	if out := mustRun(t, b, "", "group", "list", "--state", "Empty,Dead"); strings.Contains(out, topic) {
		t.Errorf("empty and dead groups = %s, want the stable group excluded", out)
	}
	for args, want := range map[string]string{
		"group reset GROUP --all-topics --to end": "stop them first: oncemq at ", "group delete GROUP": "stop them first", "group delete GROUP --topic GROUP": "is subscribed to the topic",
	} {
		if e := runCLI(t, b, nil, strings.Fields(strings.ReplaceAll(args, "GROUP", topic))...); e.code != exitFailure || !strings.Contains(e.stderr, want) {
			t.Errorf("%s: code %d, %q", args, e.code, e.stderr)
		}
	}
	mustRun(t, b, "1\n", "produce", topic)
	type printed struct {
		by   *command
		line string
	}
	lines := make(chan printed)
	for _, r := range []*command{first, second} {
		go func() {
			for line, err := r.stdout.ReadString('\n'); err == nil; line, err = r.stdout.ReadString('\n') {
				lines <- printed{r, line}
			}
		}()
	}
	got := <-lines
	if got.line != "1\n" {
		t.Errorf("printed %q, want record 1", got.line)
	}
	// Signal twice, as timeout(1) does: the second signal must not prevent the commit.
	got.by.interrupt()
	_ = got.by.cmd.Process.Signal(syscall.SIGINT)
	if err := got.by.cmd.Wait(); err != nil {
		t.Errorf("interrupted consumer exited with %v", err)
	}
	described(`1 member, .*\nTOPIC.*\n` + topic + ` +0 +2 +2 +0 +oncemq .*\n$`)
	mustRun(t, b, "2\n", "produce", topic)
	if next := <-lines; next.by == got.by || next.line != "2\n" {
		t.Errorf("after the first member left: printed %q, want record 2 from the other member", next.line)
	}
}

// A consumer group is described whatever its protocol type.
func TestGroupOfAnotherProtocol(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	newFranz(t, b, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.GroupProtocol("connect"), kgo.ClientID("worker"))
	eventually(t, func() (bool, string) {
		// fails until the member has joined
		out := runCLI(t, b, nil, "group", "describe", topic).stdout
		return regexp.MustCompile(`^` + topic + `: Stable, 1 member, protocol connect/\S+, coordinator \d, nothing committed\nTOPIC.*\n- +- +- +- +- +worker +\S+ +worker-`).MatchString(out), out
	})
	if code, out := runToEnd(t, "__complete", "group", "describe", "-b", b.Addr(), ""); code != 0 || !strings.HasPrefix(out, topic+"\n") {
		t.Errorf("completion = %s, want the group", out)
	}
	if e := runCLI(t, b, nil, "consume", topic, "-G", topic, "-e"); e.code != exitFailure || !strings.Contains(e.stderr, "are not consumers") {
		t.Errorf("consume in a group of another protocol: code %d, %q", e.code, e.stderr)
	}
}

// After a consumer is killed, records may be printed again but none are skipped.
func TestKilledGroupMemberSkipsNoRecords(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	r := startCLI(t, b, "consume", topic, "-G", topic)
	printed := make(map[string]bool)
	for i := range 50 {
		line := fmt.Sprint(i)
		mustRun(t, b, line+"\n", "produce", topic)
		r.mustPrint(line)
		printed[line] = true
	}
	mustRun(t, b, "50\n51\n", "produce", topic)
	if err := r.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	// it may have printed and committed both records before the signal
	last, err := io.ReadAll(r.stdout)
	if err != nil {
		t.Fatal(err)
	}
	rest := strings.Fields(mustRun(t, b, "", "consume", topic, "-G", topic, "-e"))
	for _, line := range append(strings.Fields(string(last)), rest...) {
		printed[line] = true
	}
	if len(printed) != 52 || len(rest) > 52 {
		t.Errorf("printed %d of 52 records; the second run printed %q", len(printed), rest)
	}
}
