//go:build integration

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// toolRun is a process of `oncemq verify` or `oncemq bench`.
type toolRun struct {
	t      *testing.T
	cmd    *exec.Cmd
	lines  *bufio.Scanner // of stderr
	stdout strings.Builder
	stderr string // so far
}

func startVerify(t *testing.T, addr, flags string) *toolRun {
	t.Helper()
	return startTool(t, "verify", addr, flags)
}

func startTool(t *testing.T, command, addr, flags string) *toolRun {
	t.Helper()
	binary := oncemq(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	t.Cleanup(cancel)
	v := &toolRun{t: t, cmd: exec.CommandContext(ctx, binary, append([]string{command, "-b", addr}, strings.Fields(flags)...)...)}
	v.cmd.Stdout = &v.stdout
	stderr, err := v.cmd.StderrPipe()
	if err == nil {
		err = v.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	v.lines = bufio.NewScanner(stderr)
	return v
}

// await reads stderr up to a line that contains text.
func (v *toolRun) await(text string) {
	v.t.Helper()
	for v.lines.Scan() {
		if v.stderr += v.lines.Text() + "\n"; strings.Contains(v.lines.Text(), text) {
			return
		}
	}
	v.t.Fatalf("stderr has no %q:\n%s", text, v.stderr)
}

func (v *toolRun) signal(s os.Signal) {
	v.t.Helper()
	if err := v.cmd.Process.Signal(s); err != nil {
		v.t.Fatal(err)
	}
}

func (v *toolRun) wait() {
	for v.lines.Scan() {
		v.stderr += v.lines.Text() + "\n"
	}
	_ = v.cmd.Wait()
}

// finish waits for the exit code, and requires each pattern in stdout or stderr.
func (v *toolRun) finish(code int, patterns ...string) {
	v.t.Helper()
	v.wait()
	output := v.stdout.String() + v.stderr
	if got := v.cmd.ProcessState.ExitCode(); got != code {
		v.t.Fatalf("exit code = %d, want %d:\n%s", got, code, output)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(output) {
			v.t.Errorf("output has no %q:\n%s", pattern, output)
		}
	}
}

// topicExists reports whether the shared broker has the topic that stderr names.
func (v *toolRun) topicExists() bool {
	v.t.Helper()
	name := regexp.MustCompile(`oncemq-(verify|bench)-[-0-9a-f]+`).FindString(v.stderr)
	if name == "" {
		v.t.Fatalf("stderr names no topic:\n%s", v.stderr)
	}
	return strings.Contains(mustRun(v.t, sharedBroker(v.t), "", "topic", "list"), name)
}

func shimmed(t *testing.T, handle brokershim.Handler) string {
	t.Helper()
	return brokershim.Start(t, sharedBroker(t).Addr(), handle)
}

type storeFunc = func(rawclient.Batch) brokershim.Result

// withoutDeduplication stores every batch that it gets.
var withoutDeduplication = brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
	return store(rawclient.Plain(b.Records...))
})

// plantedFault is what a broker does wrong with one batch of at least two records.
type plantedFault struct {
	name string
	// plant handles the batch, for which the log ends at end.
	plant func(b rawclient.Batch, end int64, store storeFunc) brokershim.Result
	// want returns the counts that the batch's n records cause, and the offsets in the evidence of
	// name, relative to the batch's.
	want func(n int) (counts map[string]int, offsets []int)
}

var plantedFaults = []plantedFault{
	{"lost", func(_ rawclient.Batch, end int64, _ storeFunc) brokershim.Result {
		return brokershim.Respond(0, end)
	}, func(n int) (map[string]int, []int) { return map[string]int{"lost": n}, []int{0} }},

	{"duplicated", func(b rawclient.Batch, _ int64, store storeFunc) brokershim.Result {
		defer store(b)
		return store(b)
	}, func(n int) (map[string]int, []int) { return map[string]int{"duplicated": n}, []int{0, n} }},

	{"reordered", func(b rawclient.Batch, _ int64, store storeFunc) brokershim.Result {
		b.Records[0], b.Records[1] = b.Records[1], b.Records[0]
		return store(b)
	}, func(int) (map[string]int, []int) {
		return map[string]int{"reordered": 1, "wrong_offset": 2}, []int{1, 0}
	}},

	{"wrong_offset", func(b rawclient.Batch, _ int64, store storeFunc) brokershim.Result {
		return brokershim.Respond(0, store(b).BaseOffset+1e6)
	}, func(n int) (map[string]int, []int) { return map[string]int{"wrong_offset": n}, []int{0, 1e6} }},

	{"corrupt", func(b rawclient.Batch, _ int64, store storeFunc) brokershim.Result {
		b.Records[1][50]++
		return store(b)
	}, func(int) (map[string]int, []int) { return map[string]int{"corrupt": 1, "lost": 1}, []int{1} }},
}

// victim is the batch that a fault hit.
type victim struct {
	rawclient.Batch
	offset int
}

// handler returns a broker that has the fault once, and sends the batch to hit. The real broker
// gets plain batches, since it would reject the gaps and recognize the copies.
func (f plantedFault) handler(hit chan<- victim) brokershim.Handler {
	type identity struct {
		batch.ProducerID
		batch.Sequence
	}
	var end int64
	planted, results := false, make(map[identity]brokershim.Result)
	next := make(map[batch.ProducerID]batch.Sequence)
	return brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
		storePlain := func(b rawclient.Batch) brokershim.Result {
			end += int64(len(b.Records))
			return store(rawclient.Plain(b.Records...))
		}
		id := identity{b.ProducerID, b.Sequence}
		switch result, retry := results[id]; {
		case retry:
			return result
		case b.Sequence != next[b.ProducerID]: // after a timeout, a batch can overtake a retry
			return brokershim.Respond(kerr.OutOfOrderSequenceNumber.Code, -1)
		case planted || len(b.Records) < 2:
			results[id] = storePlain(b)
		default:
			planted = true
			hit <- victim{b, int(end)}
			results[id] = f.plant(b, end, storePlain)
		}
		next[b.ProducerID] += batch.Sequence(len(b.Records))
		return results[id]
	})
}

func TestVerifyFindsPlantedFaults(t *testing.T) {
	t.Parallel()
	for _, fault := range plantedFaults {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			hit := make(chan victim, 1)
			v := startVerify(t, shimmed(t, fault.handler(hit)), "--duration 5m -p 1 --json")
			eventually(t, func() (bool, string) { return len(hit) == 1, "no batch with two records" })
			v.signal(os.Interrupt)
			v.finish(exitFailure, `"result":"failed"`, "verification failed: .*"+strings.ReplaceAll(fault.name, "_", " "))

			b := <-hit
			counts, offsets := fault.want(len(b.Records))
			var report map[string]any
			if err := json.Unmarshal([]byte(v.stdout.String()), &report); err != nil {
				t.Fatal(err)
			}
			// Whether an untrue offset also makes later records stale depends on timing.
			for _, name := range strings.Fields("lost duplicated reordered wrong_offset corrupt gaps phantom divergent contradicted") {
				if report[name] != float64(counts[name]) {
					t.Errorf("%s = %v, want %d", name, report[name], counts[name])
				}
			}
			var absolute []string
			for _, offset := range offsets {
				absolute = append(absolute, fmt.Sprint(b.offset+offset))
			}
			record := fmt.Sprintf(`"producer_id":%d,"sequence":%d`, b.ProducerID, b.Sequence)
			if fault.name == "corrupt" {
				record = `"producer_id":null,"sequence":null`
			}
			want := fmt.Sprintf(`{"violation":%q,"partition":0,"offsets":[%s],%s,`, fault.name, strings.Join(absolute, ","), record)
			if !strings.Contains(v.stdout.String(), want) {
				t.Errorf("report has no evidence %s:\n%s", want, v.stdout.String())
			}
			if v.topicExists() {
				t.Error("the topic was not deleted")
			}
		})
	}
}

func TestVerifyNeedsChaosToFindMissingDeduplication(t *testing.T) {
	t.Parallel()
	addr := shimmed(t, withoutDeduplication)
	startVerify(t, addr, "--duration 1ns --chaos").finish(exitFailure, `(?m)^lost +0$`,
		`(?m)^duplicated +[1-9].*\n +partition \d: producer ID \d+ sequence 0 is at offsets \d+ and \d+$`,
		`(?m)^gap accepted +6\n +partition 0: producer ID \d+ sequence 2 was acknowledged, but`, `(?m)^unfenced +6$`,
		`(?m)^contradicted +[1-9].*\n +partition \d: producer ID \d+ sequence 0 was acknowledged at offset \d+, its retry at \d+$`,
		`(?m)^result +FAILED$`)

	// A machine that stalls for seconds causes retries even without --chaos.
	v := startVerify(t, addr, "--duration 1ns -p 1")
	if v.wait(); regexp.MustCompile(`retries +0,`).MatchString(v.stdout.String()) {
		v.finish(0, "PASSED, but no stored batch was retried")
	}
}

// hanging returns a broker that never responds to a type of request.
func hanging[Request kmsg.Request]() brokershim.Handler {
	return brokershim.On(func(Request, brokershim.Forward) kmsg.Response { return nil })
}

func rejectingBatches(code *kerr.Error) brokershim.Handler {
	return brokershim.OnBatch(func(rawclient.Batch, storeFunc) brokershim.Result { return brokershim.Respond(code.Code, -1) })
}

// rejectingRetries stores each batch once, and fails its retries.
func rejectingRetries() brokershim.Handler {
	stored := make(map[string]bool)
	return brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
		if stored[string(b.Raw)] {
			return brokershim.Respond(kerr.OutOfOrderSequenceNumber.Code, -1)
		}
		stored[string(b.Raw)] = true
		return store(b)
	})
}

// editingVersions returns a broker whose supported API versions are changed by edit.
func editingVersions(edit func([]kmsg.ApiVersionsResponseApiKey) []kmsg.ApiVersionsResponseApiKey) brokershim.Handler {
	return brokershim.Edit(func(_ *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
		resp.ApiKeys = edit(resp.ApiKeys)
	})
}

// Each run fails with its reason, and accuses the broker of no violation.
func TestVerifyExplainsWhyItProvesNothing(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		broker brokershim.Handler
		flags  string
		want   string
	}{
		{"hanging produce", hanging[*kmsg.ProduceRequest](), "--timeout 200ms", `inconclusive: records were still unacknowledged 200ms`},
		{"too few replicas", rejectingBatches(kerr.NotEnoughReplicas), "--timeout 200ms", `partition 0: no record was acknowledged`},
		{"no permission to write", rejectingBatches(kerr.TopicAuthorizationFailed), "--duration 5m", `producers kept failing: TOPIC_AUTHORIZATION_FAILED`},
		{"hanging fetch", hanging[*kmsg.FetchRequest](), "--timeout 500ms", `partition 0: the log was not read to its end`},
		{"no permission to read", brokershim.Answer(func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			resp.ErrorCode = kerr.TopicAuthorizationFailed.Code
		}),
			"", `not read to its end: TOPIC_AUTHORIZATION_FAILED`},
		{"rejected retries", rejectingRetries(), "--chaos", `no retry of a stored batch was acknowledged`},
		{"no permission to create", brokershim.Answer(func(req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
			resp.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: req.Topics[0].Topic, ErrorCode: kerr.TopicAuthorizationFailed.Code}}
		}), "", `create topic oncemq-verify-\S+: not authorized: this needs CREATE on the topic`},
		{"no permission for idempotence", brokershim.Answer(func(_ *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		}), "", `start an idempotent producer: CLUSTER_AUTHORIZATION_FAILED`},
		{"no idempotence", editingVersions(func(keys []kmsg.ApiVersionsResponseApiKey) []kmsg.ApiVersionsResponseApiKey {
			return slices.DeleteFunc(keys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == int16(kmsg.InitProducerID) })
		}), "", `does not support InitProducerId`},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			v := startVerify(t, shimmed(t, test.broker), "--duration 1ns -p 1 "+test.flags)
			v.finish(exitFailure, test.want)
			if out := v.stdout.String(); out != "" && !strings.HasSuffix(out, " INCONCLUSIVE\n") {
				t.Errorf("report is not inconclusive:\n%s", out)
			}
			if strings.Contains(v.stderr, "created topic") && v.topicExists() {
				t.Error("the topic was not deleted")
			}
		})
	}
}

func TestVerifyPassesAndDeletesItsTopic(t *testing.T) {
	t.Parallel()
	// Kafka 1.0 has these versions: no flexible encoding and no topic IDs.
	old := map[kmsg.Key]int16{kmsg.Produce: 5, kmsg.Fetch: 6, kmsg.Metadata: 5, kmsg.CreateTopics: 2, kmsg.DeleteTopics: 1, kmsg.InitProducerID: 0}
	for name, addr := range map[string]string{
		"direct": sharedBroker(t).Addr(),
		"old API versions": shimmed(t, editingVersions(func(keys []kmsg.ApiVersionsResponseApiKey) []kmsg.ApiVersionsResponseApiKey {
			for i, k := range keys {
				if version, ok := old[kmsg.Key(k.ApiKey)]; ok {
					keys[i].MaxVersion = version
				}
			}
			return keys
		})),
		"compressing broker": shimmed(t, brokershim.On(func(req *kmsg.CreateTopicsRequest, forward brokershim.Forward) kmsg.Response {
			req.Topics[0].Configs = append(req.Topics[0].Configs, kmsg.CreateTopicsRequestTopicConfig{Name: "compression.type", Value: new("zstd")})
			return forward(req)
		})),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := startVerify(t, addr, "--duration 50ms --chaos --seed 7 -p 2")
			v.finish(0, `faults +[1-9]\d* injected with --seed 7`, `of which [1-9]\d* repeated a stored batch`, `result +PASSED: `)
			if v.topicExists() {
				t.Error("the topic was not deleted")
			}
		})
	}
}

func TestVerifyNamesTheTopicThatItLeaves(t *testing.T) {
	t.Parallel()
	kept := startVerify(t, sharedBroker(t).Addr(), "--duration 1ns -p 1 --keep-topic --json")
	kept.finish(0, `"topic_deleted":false`, "kept topic oncemq-verify-")
	refused := startVerify(t, shimmed(t, brokershim.Answer(func(_ *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
		resp.Topics = []kmsg.DeleteTopicsResponseTopic{{ErrorCode: kerr.TopicDeletionDisabled.Code}}
	})), "--duration 1ns -p 1")
	refused.finish(exitFailure, "PASSED", "TOPIC_DELETION_DISABLED", "remove it with `oncemq topic delete oncemq-verify-")
	if !kept.topicExists() || !refused.topicExists() {
		t.Error("a topic is gone")
	}
}

func TestVerifyStopsAtASignal(t *testing.T) {
	t.Parallel()
	for _, signal := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		v := startVerify(t, sharedBroker(t).Addr(), "--duration 1h -p 1")
		v.await("writing up to 138.889 records/s")
		v.signal(signal)
		v.finish(exitInterrupted, `records +[1-9]\d* sent`, `result +PASSED`, "the report covers what was written")
		if v.topicExists() {
			t.Errorf("the topic was not deleted after %v", signal)
		}
	}
}

func TestVerifyAbortsAtTheSecondSignal(t *testing.T) {
	t.Parallel()
	broker := brokershim.Chain(hanging[*kmsg.ProduceRequest](), hanging[*kmsg.DeleteTopicsRequest]())
	v := startVerify(t, shimmed(t, broker), "--duration 1h --timeout 1h -p 1")
	v.await("writing up to")
	v.signal(os.Interrupt)
	v.await("interrupt again")
	v.signal(os.Interrupt)
	v.finish(exitInterrupted, "interrupted: nothing was checked", "remove it with `oncemq topic delete oncemq-verify-")
}

func TestVerifyDeletesItsTopicWhenItsOutputIsClosed(t *testing.T) {
	t.Parallel()
	var deleted atomic.Bool
	addr := shimmed(t, brokershim.On(func(req *kmsg.DeleteTopicsRequest, forward brokershim.Forward) kmsg.Response {
		deleted.Store(true)
		return forward(req)
	}))
	reader, closed, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer closed.Close()
	_ = reader.Close()
	cmd := exec.CommandContext(t.Context(), oncemq(t), "verify", "-b", addr, "--duration", "1ns", "-p", "1")
	cmd.Stdout, cmd.Stderr = closed, closed
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != exitFailure || !deleted.Load() {
		t.Errorf("run = %v, topic deleted = %v, want exit code 1 and true", err, deleted.Load())
	}
}

func TestVerifyRejectsBadInput(t *testing.T) {
	t.Parallel()
	addr := sharedBroker(t).Addr()
	for flags, want := range map[string]string{
		"--duration 0": "--duration: invalid value 0s", "--duration -1s": "must be positive", "--timeout 0": "--timeout: invalid",
		"--rate 0": "--rate: invalid", "-p 101": "must be 1 to 100", "--replication-factor 0": "at least 1",
		"--replication-factor 2 --min-insync-replicas 3": "at most --replication-factor", "payments": "unexpected argument",
		"--transactions --idempotency-keys": "exclude each other",
	} {
		startVerify(t, addr, flags).finish(exitUsage, want)
	}
	startVerify(t, addr, "--min-insync-replicas 2").finish(exitFailure, "min.insync.replicas 2 exceeds the replication factor 1")
	startVerify(t, addr, "--replication-factor 3").finish(exitFailure, "INVALID_REPLICATION_FACTOR")

	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.Listener = greeting{web.Listener}
	web.Start()
	defer web.Close()
	startVerify(t, web.Listener.Addr().String(), "").finish(exitFailure, "the port speaks HTTP")
}

// greeting is a listener that sends an HTTP error at once. A web server would wait for a line feed.
type greeting struct{ net.Listener }

func (g greeting) Accept() (net.Conn, error) {
	conn, err := g.Listener.Accept()
	if err == nil {
		_, _ = conn.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
	}
	return conn, err
}

func TestVerifyReportsKeysAcrossPartitions(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	withScope := func(scope, flags string) *toolRun {
		return startVerify(t, brokershim.Start(t, b.Addr(), brokershim.On(func(req *kmsg.CreateTopicsRequest, forward brokershim.Forward) kmsg.Response {
			for i, c := range req.Topics[0].Configs {
				if c.Name == "dedup.scope" {
					req.Topics[0].Configs[i].Value = &scope
				}
			}
			return forward(req)
		})), "--idempotency-keys --duration 1ns -p 1 "+flags)
	}
	withScope("topic", "").finish(0, `conflict +passed: .* 1 conflict kept`, `result +PASSED: `)
	withScope("partition", "--json").finish(exitFailure, `"name":"racing_copies","result":"failed","text":"200 records with 100 keys sent, 200 stored`,
		"verification failed: racing copies, new partition")
	withScope("unknown", "").finish(0, `racing copies NOT CHECKED: .*INVALID_CONFIG`, "but 7 of 7 checks across partitions did not run")
	if topics := mustRun(t, b, "", "topic", "list"); strings.Contains(topics, "oncemq-verify") {
		t.Errorf("topics were left behind:\n%s", topics)
	}
	metrics, err := b.Metrics(t.Context())
	noError(t, err)
	if n, found := metrics.Sum("oncemq_dedup_conflicts_total"); n != 0 || !found {
		t.Errorf("conflicts = %v, found = %v, want 0, so that no alert fires", n, found)
	}
	undeletable := startVerify(t, brokershim.Start(t, b.Addr(), brokershim.Answer(func(_ *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
		resp.Topics = []kmsg.DeleteTopicsResponseTopic{{ErrorCode: kerr.TopicDeletionDisabled.Code}}
	})), "--idempotency-keys --duration 1ns -p 1")
	undeletable.finish(exitFailure, `topic delete oncemq-verify-[-0-9a-f]+ `, `topic delete oncemq-verify-\S+-keys `)
}
