//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// This file has the suite clients: the CPU time of `oncemq produce` and `oncemq consume` against
// kcat, which must be installed, and the nodes' CPU time for single records over HTTP.

const (
	kcat, byField, byRun           = "kcat", "--idempotency-field", "--idempotency-run"
	plainPost, keyedPost           = "HTTP", "HTTP with a key"
	plainKafka, keyedKafka, noWork = "Kafka port", "Kafka port with a key", "empty HTTP request"
	perCPUSecond                   = "per CPU second"

	clientPartitions = 6
	warmMiB          = 768 // see warmMemory
)

// lineInput is a kind of input file. Each line is KEY:VALUE, which counts as one value without -K.
type lineInput struct {
	name  string
	value func(random *rand.Rand, i int) string
}

func lineInputs() []lineInput {
	words := func(bytes int, text string) func(*rand.Rand, int) string {
		list := strings.Split(text, " ")
		return func(random *rand.Rand, _ int) string {
			var b strings.Builder
			for size := bytes/2 + random.IntN(bytes); b.Len() < size; {
				b.WriteString(list[random.IntN(len(list))] + " ")
			}
			return b.String()
		}
	}
	const english = "invoice payment of the 40.00 EUR customer refund 2031-04-17 was accepted by till-3"

	return []lineInput{
		{"tiny", func(_ *rand.Rand, i int) string { return fmt.Sprint(i % 10_000) }},
		{"json", paymentJSON},
		{"1k", words(1<<10, english)},
		{"100k", words(100<<10, english)},
		{"unicode", words(400, "Überweisung счёт оплачен 支払い 完了 €12,50 \"quoted\" C:\\till\t3 🧾")},
	}
}

func paymentJSON(random *rand.Rand, i int) string {
	return fmt.Sprintf(`{"amount":%d.%02d,"currency":"EUR","customer":{"id":%d,"email":"c%[3]d@example.com"},`+
		`"items":[{"sku":"A-%d","count":1}],"id":"payment-%d"}`, random.IntN(1000), i%100, random.IntN(1e6), random.IntN(1e4), i)
}

type clientsBench struct {
	mebibytes, linesMax int
	codec               string
	keys, pipe, login   bool
}

func clientsRows(flags *flag.FlagSet) (all []row) {
	b := new(clientsBench)
	runner.Between(flags, &b.mebibytes, "size", 64, 1, 1<<14, "MiB of each input, at most")
	runner.Between(flags, &b.linesMax, "lines", 400_000, 1, 1<<30, "lines of each input, at most")
	flags.StringVar(&b.codec, "compression", "none", "codec of both producers")
	flags.BoolVar(&b.keys, "keys", false, "give the lines record keys, with -K")
	flags.BoolVar(&b.pipe, "pipe", false, "connect the commands to pipes instead of files")
	flags.BoolVar(&b.login, "login", false, "send a password with each HTTP request, and enforce ACLs")

	belowKcat := []target{atMost("CPU time", pairedRatio(cpuPerRecord, oncemq, kcat), 1, "× kcat")}
	for _, input := range lineInputs() {
		all = append(all,
			row{name: "produce-" + input.name, title: "idempotent, acks=all", measure: b.produce(input), targets: belowKcat},
			row{name: "consume-" + input.name, title: "as JSON", measure: b.consume(input), targets: belowKcat})
	}
	all = append(all, row{name: "field", title: "idempotency keys from a JSON field", measure: b.field,
		targets: []target{atMost("CPU time", pairedRatio(cpuPerRecord, byField, byRun), 1.5, "× "+byRun)}})

	for _, size := range [][2]int{{1, 1}, {1, 64}, {replicas, 1}, {replicas, 64}} {
		all = append(all, row{
			name: fmt.Sprintf("http-%d-%d", size[0], size[1]), title: fmt.Sprintf("nodes: %d, callers: %d", size[0], size[1]),
			measure: b.single(size[0], size[1]),
			targets: []target{
				atLeast("without a key", pairedRatio(perCPUSecond, plainPost, ofRelease+plainPost), 3, "× the release"),
				atLeast("with a key", pairedRatio(perCPUSecond, keyedPost, ofRelease+keyedPost), 3, "× the release"),
			},
		})
	}
	return all
}

// commandRun is a node and an input file for the commands.
type commandRun struct {
	*clientsBench
	*session
	nodes  *nodes
	input  string
	lines  int
	topics int
}

// compare writes an input, starts a node, and measures the contenders that prepare returns.
func (b *clientsBench) compare(
	line func(*rand.Rand, int) string, prepare func(context.Context, *commandRun) ([]contender, error),
) func(*session, context.Context, values) error {
	return func(s *session, ctx context.Context, v values) error {
		r := &commandRun{clientsBench: b, session: s, input: filepath.Join(s.dir, "input")}
		var text []byte
		for random := rand.New(rand.NewPCG(1, 2)); len(text) < b.mebibytes*mib && r.lines < b.linesMax; r.lines++ {
			text = append(append(text, line(random, r.lines)...), '\n')
		}
		if err := cmp.Or(os.WriteFile(r.input, text, 0o600), s.buildBaseline(ctx), s.warmMemory.keep(warmMiB)); err != nil {
			return err
		}

		return s.withNodes(ctx, clusterOf(1), func(n *nodes) error {
			r.nodes = n
			contenders, err := prepare(ctx, r)
			if err != nil {
				return err
			}
			return s.alternate(ctx, v, contenders...)
		})
	}
}

func (in lineInput) line(random *rand.Rand, i int) string {
	return fmt.Sprint("c", random.IntN(1e5), ":", in.value(random, i))
}

// run runs a command with the input file as stdin, and returns its CPU time for each line. With
// printsLines, it must print as many lines as the input has.
func (r *commandRun) run(ctx context.Context, printsLines bool, binary string, args ...string) (sample, error) {
	in, inErr := os.Open(r.input)
	out, outErr := os.Create(r.input + ".out")
	defer in.Close()
	defer out.Close()
	if err := cmp.Or(inErr, outErr); err != nil {
		return nil, err
	}

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, binary, append(args, "-b", r.nodes.Addr(0))...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, &stderr
	if r.pipe {
		cmd.Stdin, cmd.Stdout = bufio.NewReader(in), struct{ io.Writer }{out}
	}
	began := time.Now()
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	took := time.Since(began)

	if printsLines {
		printed, err := os.ReadFile(out.Name())
		if lines := bytes.Count(printed, []byte("\n")); err != nil || lines != r.lines {
			return nil, errors.Join(err, fmt.Errorf("%s printed %d lines, want %d", cmd, lines, r.lines))
		}
	}
	used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return sample{cpuPerRecord: micros(used) / float64(r.lines), elapsedTime: took.Seconds()}, nil
}

// producer returns a contender that sends the input to a new topic, whose name follows args.
func (r *commandRun) producer(ctx context.Context, subject string, configs map[string]string, binary string, args ...string) contender {
	return contender{subject, func() (sample, error) {
		e, previous := r.nodes.endpoint(), r.topic()
		if r.topics++; r.topics > 1 {
			if err := e.deleteTopic(previous); err != nil {
				return nil, err
			}
		}
		if _, err := e.createTopic(ctx, r.topic(), clientPartitions, configs); err != nil {
			return nil, err
		}
		return r.run(ctx, false, binary, append(args, r.topic(), "-z", r.codec)...)
	}}
}

func (r *commandRun) topic() string { return fmt.Sprint("lines-", r.topics) }

// producers returns both commands with the same guarantees and the same partition for a key.
func (r *commandRun) producers(ctx context.Context) []contender {
	own := []string{"produce", "-t"}
	other := []string{"-P", "-X", "enable.idempotence=true", "-X", "partitioner=murmur2_random", "-t"}
	if r.keys {
		own, other = []string{"produce", "-K", ":", "-t"}, append([]string{"-K", ":"}, other...)
	}
	return []contender{
		r.producer(ctx, oncemq, nil, r.cfg.binary, own...),
		r.producer(ctx, ofRelease+oncemq, nil, r.cfg.baseline, own...),
		r.producer(ctx, kcat, nil, kcat, other...),
	}
}

func (b *clientsBench) produce(in lineInput) func(*session, context.Context, values) error {
	return b.compare(in.line, func(ctx context.Context, r *commandRun) ([]contender, error) {
		return r.producers(ctx), nil
	})
}

func (b *clientsBench) consume(in lineInput) func(*session, context.Context, values) error {
	return b.compare(in.line, func(ctx context.Context, r *commandRun) ([]contender, error) {
		consumer := func(subject, binary, mode string) contender {
			return contender{subject, func() (sample, error) {
				return r.run(ctx, true, binary, mode, "-t", r.topic(), "-o", "beginning", "-e", "-J")
			}}
		}
		_, err := r.producers(ctx)[0].run()
		return []contender{
			consumer(oncemq, r.cfg.binary, "consume"), consumer(ofRelease+oncemq, r.cfg.baseline, "consume"), consumer(kcat, kcat, "-C"),
		}, err
	})
}

func (b *clientsBench) field(s *session, ctx context.Context, v values) error {
	return b.compare(paymentJSON, func(ctx context.Context, r *commandRun) (all []contender, _ error) {
		for prefix, binary := range map[string]string{"": r.cfg.binary, ofRelease: r.cfg.baseline} {
			for _, source := range []string{byField, byRun} {
				all = append(all, r.producer(ctx, prefix+source, map[string]string{"dedup.by": "header"}, binary, "produce", source, "id", "-t"))
			}
		}
		return all, nil
	})(s, ctx, v)
}

// single measures callers that each send one record at a time to the first node. The Kafka port and
// the empty request show what the API cannot save.
func (b *clientsBench) single(count, callers int) func(*session, context.Context, values) error {
	return func(s *session, ctx context.Context, v values) error {
		if err := cmp.Or(s.buildBaseline(ctx), s.warmMemory.keep(warmMiB)); err != nil {
			return err
		}
		web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}
		defer web.CloseIdleConnections()

		return b.withAPI(ctx, s, s.cfg.binary, count, func(current *nodes) error {
			return b.withAPI(ctx, s, s.cfg.baseline, count, func(release *nodes) error {
				client, err := current.endpoint().newClient(kgo.ProducerLinger(0))
				if err != nil {
					return err
				}
				defer client.Close()

				var sent atomic.Int64
				calls := func(subject string, n *nodes, call func(context.Context, int) error) contender {
					return contender{subject, func() (sample, error) { return measureCalls(ctx, n, callers, s.cfg.duration, &sent, call) }}
				}
				return s.alternate(ctx, v,
					calls(plainPost, current, b.post(web, current, "plain")), calls(ofRelease+plainPost, release, b.post(web, release, "plain")),
					calls(keyedPost, current, b.post(web, current, "keyed")), calls(ofRelease+keyedPost, release, b.post(web, release, "keyed")),
					calls(plainKafka, current, produceOne(client, "plain")), calls(keyedKafka, current, produceOne(client, "keyed")),
					calls(noWork, current, b.post(web, current, "")))
			})
		})
	}
}

const benchPassword = "a-password-for-the-benchmark"

// withAPI calls f with a cluster that has the topics plain and keyed, and with --login the user app.
func (b *clientsBench) withAPI(ctx context.Context, s *session, binary string, count int, f func(*nodes) error) error {
	cfg := clusterOf(count)
	cfg.Binary = binary
	if b.login {
		cfg.Args, cfg.Set = []string{"--http-auth"}, []string{"super.users=User:ANONYMOUS"}
	}
	if b.login && count > 1 {
		cfg.Args = append(cfg.Args, "--peer-tls=off") // as without --login; the nodes share a machine
	}

	return s.withNodes(ctx, cfg, func(n *nodes) error {
		password := filepath.Join(n.dir, "password")
		_, plainErr := n.endpoint().createTopic(ctx, "plain", clientPartitions, nil)
		_, keyedErr := n.endpoint().createTopic(ctx, "keyed", clientPartitions, map[string]string{"dedup.by": "header"})
		err := errors.Join(plainErr, keyedErr, os.WriteFile(password, []byte(benchPassword), 0o600))

		for _, args := range [][]string{
			{"user", "create", "app", "--password-file", password},
			{"acl", "allow", "User:app", "--produce", "--topic", "plain", "--topic", "keyed"},
			{"acl", "mode", "enforce"},
		} {
			if err == nil && b.login {
				if out, failure := exec.CommandContext(ctx, binary, append(args, "-b", n.Addr(0))...).CombinedOutput(); failure != nil {
					err = fmt.Errorf("%v: %w: %s", args, failure, out)
				}
			}
		}
		if err != nil {
			return err
		}
		return f(n)
	})
}

// singleRecord returns the record key, value and idempotency key of call i.
func singleRecord(i int) (key, value, idempotencyKey string) {
	return fmt.Sprint("c", i*7919%100_000), fmt.Sprintf(`{"id":%d,"amount":40,"note":"%0100d"}`, i, i), fmt.Sprint("payment-", i)
}

// post returns a call that posts a record to a topic, or requests /livez if the topic is empty.
func (b *clientsBench) post(web *http.Client, n *nodes, topic string) func(context.Context, int) error {
	return func(ctx context.Context, i int) error {
		key, value, idempotencyKey := singleRecord(i)
		method, path, body := http.MethodPost, "/v1/topics/"+topic+"/records", fmt.Sprintf(`{"key":%q,"value":%s}`, key, value)
		if topic == "" {
			method, path, body = http.MethodGet, "/livez", ""
		}
		req, err := http.NewRequestWithContext(ctx, method, "http://"+n.Node(0).Config().HTTP+path, strings.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		if topic == "keyed" {
			req.Header.Set("Idempotency-Key", idempotencyKey)
		}
		if b.login {
			req.SetBasicAuth("app", benchPassword)
		}

		resp, err := web.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if resp.StatusCode >= http.StatusMultipleChoices {
			err = fmt.Errorf("%s: %s", resp.Status, text)
		}
		return err
	}
}

func produceOne(client *kgo.Client, topic string) func(context.Context, int) error {
	return func(ctx context.Context, i int) error {
		key, value, idempotencyKey := singleRecord(i)
		r := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value)}
		if topic == "keyed" {
			r.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(idempotencyKey)}}
		}
		return client.ProduceSync(ctx, r).FirstErr()
	}
}

// measureCalls returns the calls for each second of the CPU time of all nodes, after a warm-up. sent
// numbers the calls.
func measureCalls(ctx context.Context, n *nodes, callers int, d time.Duration, sent *atomic.Int64, call func(context.Context, int) error) (sample, error) {
	repeat := func(d time.Duration) error {
		var running errgroup.Group
		for range callers {
			running.Go(func() (err error) {
				for began := time.Now(); err == nil && time.Since(began) < d; {
					err = call(ctx, int(sent.Add(1)))
				}
				return err
			})
		}
		return running.Wait()
	}
	if err := repeat(d / 5); err != nil {
		return nil, err
	}

	before := sent.Load()
	used, err := n.endpoint().cpuDuring(func() error { return repeat(d) })
	calls := float64(sent.Load() - before)
	return sample{perCPUSecond: calls / used.Seconds(), recordRate: calls / d.Seconds()}, err
}
