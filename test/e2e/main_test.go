package e2e

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// waitTimeout limits every wait for a broker. It only ends hangs, so it is generous.
const waitTimeout = 30 * time.Second

var workDir string

func TestMain(m *testing.M) {
	// A -parallel flag on the command line, which m.Run parses, overrides this default.
	if err := flag.Set("test.parallel", fmt.Sprint(defaultParallelism)); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		os.Exit(1)
	}
	os.Exit(runTests(m))
}

func runTests(m *testing.M) (code int) {
	var err error
	if workDir, err = os.MkdirTemp("", "oncemq-e2e-"); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	defer func() {
		if err := errors.Join(stopShared(), os.RemoveAll(workDir)); err != nil {
			fmt.Fprintln(os.Stderr, "e2e: clean up:", err)
			code = 1
		}
	}()
	brokerproc.ClearEnv()
	_ = os.Unsetenv("GOGC") // `make test` raises it, but real brokers must run as they do for users
	if err := hideProfiles(); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	return m.Run()
}

// hideProfiles keeps the commands away from the developer's profiles. The go command has its
// settings in the same directory, and still needs them.
func hideProfiles() error {
	if dir, err := os.UserConfigDir(); err == nil && os.Getenv("GOENV") == "" {
		_ = os.Setenv("GOENV", filepath.Join(dir, "go", "env"))
	}
	return os.Setenv("XDG_CONFIG_HOME", filepath.Join(workDir, "config"))
}

// buildOnce builds the binary for the first test that needs it.
var buildOnce = sync.OnceValues(func() (string, error) { return brokerproc.Build(context.Background(), workDir) })

// oncemq returns the path of the binary.
func oncemq(t *testing.T) string {
	t.Helper()
	path, err := buildOnce()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// shared starts the broker that most tests use, on first use.
var shared = sync.OnceValues(func() (*brokerproc.Broker, error) {
	return launch(brokerproc.Config{
		Data: filepath.Join(workDir, "shared"),
		// Many tests write timestamps from 1970, and this broker outlives the default interval.
		Set: []string{"log.retention.check.interval.ms=86400000"},
	})
})

var sharedStarted atomic.Bool

func stopShared() error {
	if !sharedStarted.Load() {
		return nil
	}
	b, err := shared()
	if err != nil {
		return nil // already reported by the test that started it
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	code, err := b.Terminate(ctx)
	if err != nil {
		return err
	}
	if code != 0 {
		return fmt.Errorf("exit code %d:\n%s", code, b.Output())
	}
	return nil
}

func sharedBroker(t *testing.T) *brokerproc.Broker {
	t.Helper()
	sharedStarted.Store(true)
	b, err := shared()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// launch starts a broker and waits until it is ready. Unless cfg says otherwise, it runs this build
// on free ports.
func launch(cfg brokerproc.Config) (*brokerproc.Broker, error) {
	current, err := buildOnce()
	if err != nil {
		return nil, err
	}
	cfg.Binary = cmp.Or(cfg.Binary, current)

	b, err := brokerproc.Start(cfg)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if _, err := b.AwaitReady(ctx); err != nil {
		_ = b.Kill()
		return nil, err
	}
	return b, nil
}

// ownBroker starts a broker for one test. If it is still running when the test ends, it must exit
// with 0 on SIGTERM.
func ownBroker(t *testing.T, cfg brokerproc.Config) *brokerproc.Broker {
	t.Helper()
	cfg.Set = withSmallReserve(cfg.Set)
	b, err := launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		select {
		case <-b.Done():
		default:
			terminate(t, b)
		}
	})
	return b
}

// withSmallReserve adds a small disk reserve to settings that have none. The default would allocate
// 64 MiB for each of hundreds of brokers.
func withSmallReserve(set []string) []string {
	const reserve = "disk.reserve.bytes="
	if slices.ContainsFunc(set, func(s string) bool { return strings.HasPrefix(s, reserve) }) {
		return set
	}
	return slices.Concat(set, []string{reserve + "65536"})
}

// afterShell returns a Config.Wrapper that runs a shell builtin, such as ulimit, before the broker.
func afterShell(builtin string) []string {
	return []string{"/bin/sh", "-c", builtin + ` && exec "$0" "$@"`}
}

// terminate sends SIGTERM to a broker, which must exit with 0.
func terminate(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	code, err := b.Terminate(ctx)
	if err != nil {
		_ = b.Kill()
		t.Errorf("stop with SIGTERM: %v", err)
		return
	}
	if code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0:\n%s", code, b.Output())
	}
}

func dial(t *testing.T, b *brokerproc.Broker) *rawclient.Client {
	t.Helper()
	c, err := rawclient.Dial(b.Addr(), rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

var topics atomic.Int64

// freshName returns an unused topic name.
func freshName() string { return fmt.Sprintf("topic-%d", topics.Add(1)) }

func newTopic(t *testing.T, c *rawclient.Client, partitions int32) rawclient.Topic {
	t.Helper()
	topic, err := rawtest.CreateTopic(c, freshName(), partitions)
	if err != nil {
		t.Fatal(err)
	}
	return topic
}

func newProducerID(t *testing.T, c *rawclient.Client) batch.ProducerID {
	t.Helper()
	id, epoch, err := c.InitProducerID()
	if err != nil {
		t.Fatal(err)
	}
	if id < 0 || epoch != 0 {
		t.Fatalf("InitProducerId = ID %d epoch %d, want a nonnegative ID with epoch 0", id, epoch)
	}
	return id
}

// newSerial returns a producer with a new ID for partition 0.
func newSerial(t *testing.T, c *rawclient.Client, topic rawclient.Topic) *rawproducer.Serial {
	t.Helper()
	value := func(n int) []byte { return fmt.Appendf(nil, "payment %d", n) }
	return &rawproducer.Serial{ID: newProducerID(t, c), Topic: topic, Value: value}
}

// produce sends one batch to partition 0 and returns the response.
func produce(t *testing.T, c *rawclient.Client, topic rawclient.Topic, records []byte) rawclient.ProduceResult {
	t.Helper()
	a, err := c.Produce(rawclient.ProduceVersion, topic, 0, records)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// mustStore sends one batch to partition 0, which must be acknowledged at offset base.
func mustStore(t *testing.T, c *rawclient.Client, topic rawclient.Topic, records []byte, base batch.Offset) {
	t.Helper()
	if a := produce(t, c, topic, records); a.Code != 0 || a.Base != base {
		t.Fatalf("produce = code %d (%s) offset %d, want code 0 offset %d", a.Code, a.Text, a.Base, base)
	}
}

// payloads returns n distinct small payloads.
func payloads(name string, n int) [][]byte {
	var out [][]byte
	for i := range n {
		out = append(out, fmt.Appendf(nil, "%s-%d", name, i))
	}
	return out
}

// mustHold checks that partition 0 holds exactly the given payloads, starting at offset 0.
func mustHold(t *testing.T, c *rawclient.Client, topic rawclient.Topic, want [][]byte) {
	t.Helper()
	mustHoldAt(t, c, rawclient.FetchVersion, topic, 0, want)
}

func mustHoldAt(t *testing.T, c *rawclient.Client, fetchVersion int16, topic rawclient.Topic, partition int32, want [][]byte) {
	t.Helper()
	log, end, err := c.ReadLog(fetchVersion, topic, partition)
	if err != nil {
		t.Fatal(err)
	}
	if end != batch.Offset(len(want)) {
		t.Errorf("high watermark = %d, want %d", end, len(want))
	}
	offset := 0
	for _, b := range log {
		for _, payload := range b.Records {
			if offset < len(want) && string(payload) != string(want[offset]) {
				t.Fatalf("offset %d holds %.40q, want %.40q", offset, payload, want[offset])
			}
			offset++
		}
	}
	if offset != len(want) {
		t.Errorf("log holds %d records, want %d", offset, len(want))
	}
}

// eventually polls a condition until it holds, and fails with its last message after waitTimeout.
// It backs off so that waiting tests leave the CPU to the others.
func eventually(t *testing.T, holds func() (ok bool, what string)) {
	t.Helper()
	for began := time.Now(); ; {
		ok, what := holds()
		if ok {
			return
		}
		waited := time.Since(began)
		if waited > waitTimeout {
			t.Fatalf("condition not met after %v: %s", waitTimeout, what)
		}
		<-time.After(min(2*time.Millisecond+waited/10, 50*time.Millisecond))
	}
}

func codeOf(err error) int16 {
	if e, ok := err.(*rawclient.CodeError); ok {
		return e.Code
	}
	return 0
}

func noError(t testing.TB, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

// freeAddr returns a loopback address on which nothing listens.
func freeAddr(t testing.TB) string {
	t.Helper()
	address, err := brokerproc.FreeAddr()
	noError(t, err)
	return address
}
