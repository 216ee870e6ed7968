// Package harness is the shared core of the chaos tests: the broker process, the list of
// violations, a tailing consumer and the final history check.
//
//  1. A restarted broker keeps its data directory and addresses.
//  2. After a violation the log is still read back and checked, which says more than the first
//     symptom.
//  3. A failed run keeps its data directory.
//
// Data flow: Consumer (during the test) and ReadBack (at the end) -> Partition.History -> Check.
package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// readyTimeout limits a start and a graceful shutdown.
	readyTimeout = 60 * time.Second
	// maxViolations limits the violation messages that are kept.
	maxViolations = 10
)

// Error codes that a valid request may get.
const (
	CodeOffsetOutOfRange             = 1
	CodeNotLeader                    = 6
	CodeTimedOut                     = 7
	CodeCoordinatorLoading           = 14
	CodeNotEnoughReplicas            = 19
	CodeNotEnoughReplicasAfterAppend = 20 // the batch may or may not be stored
	CodeOutOfOrder                   = 45
	CodeStorage                      = 56
)

// ErrViolated is wrapped by the error of Harness.Err.
var ErrViolated = errors.New("guarantee violated")

// Partition is a partition under test.
type Partition struct {
	Topic   rawclient.Topic
	Index   int32
	History *history.History
	// Parse extracts a record's value. nil means history.ParsePayload.
	Parse func(record []byte) (history.Value, error)
	// RequestedStart is the highest offset passed to DeleteRecords, set before the request is sent.
	// ConfirmedStart is the log start offset in the last response. The log start offset is between
	// the two.
	RequestedStart, ConfirmedStart atomic.Int64
}

// String returns TOPIC/INDEX.
func (p *Partition) String() string { return fmt.Sprintf("%s/%d", p.Topic.Name, p.Index) }

// Target returns the partition for a verify.Producer.
func (p *Partition) Target() verify.Target {
	return verify.Target{Topic: p.Topic.Name, Partition: p.Index, History: p.History}
}

// Harness is a broker under test. Its fields belong to the controller goroutine, except that any
// goroutine may read Partitions once it is filled. Violate, Err, Violated, Dial and Reconnect are
// safe for concurrent use.
type Harness struct {
	Out        io.Writer
	Binary     string
	Data       string             // directory
	Broker     *brokerproc.Broker // the latest process
	Partitions []*Partition

	responseTimeout, retryBackoff time.Duration
	addr, http, advertise         string // unchanged across restarts

	violated   chan struct{} // closed at the first violation
	mu         sync.Mutex
	violations []string
	tolerant   bool
	findings   map[string]Finding // by format string
}

// New returns a harness without a broker. responseTimeout limits the wait for a response, and
// retryBackoff is the wait before reconnecting.
func New(out io.Writer, responseTimeout, retryBackoff time.Duration) *Harness {
	return &Harness{Out: out, responseTimeout: responseTimeout, retryBackoff: retryBackoff, violated: make(chan struct{})}
}

// Violate records a violated guarantee. After Tolerate it only counts it.
func (s *Harness) Violate(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tolerant {
		s.addFinding(format, args)
		return
	}
	if len(s.violations) == 0 {
		close(s.violated)
	}
	if len(s.violations) < maxViolations {
		s.violations = append(s.violations, fmt.Sprintf(format, args...))
	}
}

// Violated returns a channel that is closed at the first violation.
func (s *Harness) Violated() <-chan struct{} { return s.violated }

// Err returns the violations as an error, or nil if there are none.
func (s *Harness) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.violations) == 0 {
		return nil
	}
	return fmt.Errorf("%w:\n  %s", ErrViolated, strings.Join(s.violations, "\n  "))
}

// Run calls load and then verify. It skips verify if load failed for a reason other than a
// violation.
func (s *Harness) Run(ctx context.Context, load, verify func(context.Context) error) error {
	if err := load(ctx); err != nil && !errors.Is(err, ErrViolated) {
		return errors.Join(err, s.Err())
	}
	if err := verify(ctx); err != nil {
		return errors.Join(err, s.Err())
	}
	return s.Err()
}

// Finish kills the broker. It removes the data directory if err is nil and keeps it otherwise. If
// keepIn is not empty, a kept directory is copied there, for file systems that disappear with this
// process.
func (s *Harness) Finish(err error, keepIn string) error {
	if s.Broker != nil {
		err = errors.Join(err, s.Broker.Kill())
	}
	if err == nil {
		return os.RemoveAll(s.Data)
	}
	kept := s.Data
	if keepIn != "" {
		kept = filepath.Join(keepIn, "kept")
		if failed := os.CopyFS(kept, os.DirFS(s.Data)); failed != nil {
			return errors.Join(err, fmt.Errorf("keep the data directory: %w", failed))
		}
	}
	fmt.Fprintf(s.Out, "data directory kept: %s\n", kept)
	return err
}

// BehindProxy makes the broker listen on addr and advertise proxy. Call it before the first Start.
// Dial still connects directly.
func (s *Harness) BehindProxy(addr, proxy string) {
	s.addr = addr
	s.advertise = proxy
}

// Start starts the broker with the given settings. It does not wait until the broker is ready.
func (s *Harness) Start(settings []string) error {
	b, err := brokerproc.Start(brokerproc.Config{
		Binary: s.Binary, Data: s.Data, Kafka: s.addr, Advertise: s.advertise, HTTP: s.http, Set: settings,
	})
	if err != nil {
		return err
	}
	s.Broker = b
	if s.http == "" { // first start: no other goroutine uses the harness yet
		s.addr, s.http = b.Addr(), b.Config().HTTP
	}
	return nil
}

// AwaitReady waits until the broker is ready and returns its startup time.
func (s *Harness) AwaitReady(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return s.Broker.AwaitReady(ctx)
}

// Stop sends SIGTERM and waits for the broker to exit. A nonzero status is a violation.
func (s *Harness) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	code, err := s.Broker.Terminate(ctx)
	if err != nil {
		return err
	}
	if code != 0 {
		s.Violate("broker exited with status %d after SIGTERM:\n%s", code, s.Broker.Output())
	}
	return nil
}

// Addr returns the broker's HOST:PORT for Kafka clients, or "" before the first start.
func (s *Harness) Addr() string { return s.addr }

// Dial connects to the broker. The connection is closed by closeConn or when ctx is done.
func (s *Harness) Dial(ctx context.Context) (conn *rawclient.Client, closeConn func(), err error) {
	return DialTo(ctx, s.addr, s.responseTimeout)
}

// DialTo connects to addr. The connection is closed by closeConn or when ctx is done. timeout
// limits the dial and each response.
func DialTo(ctx context.Context, addr string, timeout time.Duration) (conn *rawclient.Client, closeConn func(), err error) {
	conn, err = rawclient.Dial(addr, rawclient.Options{Timeout: timeout})
	if err != nil {
		return nil, nil, err
	}
	return conn, CloseWith(ctx, conn), nil
}

// CloseWith closes conn when ctx is done or closeConn is called.
func CloseWith(ctx context.Context, conn *rawclient.Client) (closeConn func()) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close()
	}
}

// CreateTopic creates a topic and adds its partitions.
func (s *Harness) CreateTopic(admin *rawclient.Client, name string, partitions int) error {
	topic, err := rawtest.CreateTopic(admin, name, int32(partitions))
	if err == nil {
		s.AddTopic(topic, partitions)
	}
	return err
}

// AddTopic adds the partitions of an existing topic.
func (s *Harness) AddTopic(topic rawclient.Topic, partitions int) {
	for index := range int32(partitions) {
		s.Partitions = append(s.Partitions, &Partition{Topic: topic, Index: index, History: history.New()})
	}
}

// Reconnect calls work with a new connection until work returns nil or ctx is done. Errors from
// work are discarded.
func (s *Harness) Reconnect(ctx context.Context, work func(context.Context, *rawclient.Client) error) {
	for ctx.Err() == nil {
		conn, closeConn, err := s.Dial(ctx)
		if err == nil {
			err = work(ctx, conn)
			closeConn()
		}
		if err == nil {
			return
		}
		s.Backoff(ctx) // also after a connection failed on a running broker
	}
}

// Backoff waits for the retry backoff, or until ctx is done.
func (s *Harness) Backoff(ctx context.Context) {
	select {
	case <-time.After(s.retryBackoff):
	case <-ctx.Done():
	}
}
