// Package workload is what the workloads of `oncemq verify` share: a Runner, which takes a workload
// from the check of the cluster to the report, and a Client for single requests.
//
// A workload is a function. It creates its topics with CreateTopic, runs its workers in RunLoad,
// reads the logs back, and leaves its checker's result in Findings. It calls Doubt whenever it
// learns that the absence of violations would prove nothing.
//
//  1. A run touches only the topics that it has created, and deletes them at the end.
//  2. A run sends about MaxRecords at most, which limits its memory and the size of the topic.
//  3. Every wait for the cluster has a time limit, which only progress renews.
//  4. The proxy injects random faults only during the load.
package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// MaxRecords limits the load of a run. A long run lowers its rate to stay within it.
const MaxRecords = 500_000

const (
	// adminTimeout limits each step before the load, and the deletion, unless Timeout is longer.
	adminTimeout = 15 * time.Second
	// abortGrace is the time that an aborted run still has for each step of its cleanup.
	abortGrace = 2 * time.Second
	// maxWarnings limits the distinct warnings about failed requests.
	maxWarnings = 20
)

// chaosRates are the fault probabilities per request or response. A hang is rare, because it stalls
// its client until a timeout.
var chaosRates = faultproxy.Rates{
	faultproxy.DropAndClose: 0.02, faultproxy.DropAndHang: 0.001, faultproxy.TruncateRequest: 0.01, faultproxy.TruncateResponse: 0.01,
	faultproxy.DelayRequest: 0.05, faultproxy.DelayResponse: 0.05, faultproxy.FragmentRequest: 0.05, faultproxy.FragmentResponse: 0.05,
}

// Options configures Run. Duration, Rate, Timeout and Topic.Partitions must be positive.
type Options struct {
	Brokers   []string
	Security  *clientsecurity.Config // nil for plaintext
	Topic     Topic
	KeepTopic bool
	Duration  time.Duration // of the load
	Rate      int           // records per second, at most
	Timeout   time.Duration // of each wait for acknowledgments or records
	Chaos     bool          // inject network faults, and those that the workload adds
	Seed      uint64        // of the faults and the workload's choices
	// Logf gets the steps of the run and warnings, from any goroutine.
	Logf func(format string, args ...any)
}

// LimitedRate returns the records per second that the load may send.
func (o Options) LimitedRate() float64 { return min(float64(o.Rate), MaxRecords/o.Duration.Seconds()) }

// Progress counts records. It may be read during Run.
type Progress struct{ Sent, Acknowledged, Read atomic.Int64 }

// Report is the result of a run.
type Report struct {
	Topic        Topic
	TopicDeleted bool
	Duration     time.Duration // of the load
	Stopped      bool          // the load was ended early

	Sent, Acknowledged, Read int64 // records, including the markers
	Faults                   faultproxy.Counts

	history.Findings
	Inconclusive []string // reasons why the absence of violations proves nothing
}

// Runner is the state of one call of Run. Only the workload's own goroutine may call the methods
// that set up or end a part of the run.
type Runner struct {
	Options // with the topic's defaults, and all brokers of the cluster
	*Progress
	Admin    *Client // connects directly
	Versions *kmsg.ApiVersionsResponse
	Proxy    *faultproxy.Proxy // set by StartProxy
	Findings history.Findings

	took     time.Duration // the load
	stopped  bool
	topics   []ownTopic
	deferred []func()

	mu               sync.Mutex
	doubts, warnings []string
}

// Run checks the cluster, calls the workload, and removes what it has created.
//
// The end of stop ends the load early, and what was written is still checked. The end of ctx aborts
// the run. The report is nil if the run failed before the load or was aborted. An error comes with
// a report only if a topic could not be deleted.
func Run(ctx, stop context.Context, o Options, progress *Progress, workload func(ctx, stop context.Context, r *Runner) error) (report *Report, err error) {
	r := &Runner{Options: o, Progress: progress}
	if r.Admin, err = r.NewClient(o.Security.Dialer(ResponseTimeout)); err != nil {
		return nil, err
	}
	defer r.Admin.Close()
	r.Admin.Timeout = max(o.Timeout, adminTimeout)

	stop, cancel := context.WithCancelCause(stop)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()
	if err := r.checkCluster(stop); err != nil {
		return nil, err
	}

	// The report comes first, so that neither an abort during the cleanup nor the records that the
	// cleanup abandons change it.
	err = cmp.Or(workload(ctx, stop, r), context.Cause(ctx))
	if err == nil {
		report = r.report()
	}

	for _, step := range slices.Backward(r.deferred) {
		step()
	}
	leftover := r.deleteTopics(ctx)
	if report != nil {
		report.TopicDeleted = leftover == nil && !r.KeepTopic
	}
	return report, errors.Join(err, leftover)
}

// checkCluster checks that the cluster can take a run, and completes the options.
func (r *Runner) checkCluster(ctx context.Context) error {
	metadata, _, err := Call[*kmsg.MetadataResponse](ctx, r.Admin, AnyBroker, MetadataRequest())
	if err != nil {
		return fmt.Errorf("get metadata: %w", err)
	}
	if r.Topic, err = r.Topic.withDefaults(len(metadata.Brokers)); err != nil {
		return err
	}

	// A client that starts later must not depend on a bootstrap broker that has failed since.
	r.Brokers = slices.Clone(r.Brokers)
	for _, b := range metadata.Brokers {
		r.Brokers = append(r.Brokers, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
	}

	if r.Versions, _, err = Call[*kmsg.ApiVersionsResponse](ctx, r.Admin, AnyBroker, kmsg.NewPtrApiVersionsRequest()); err != nil {
		return fmt.Errorf("get the cluster's features: %w", err)
	}
	if r.MaxVersion(kmsg.InitProducerID) < 0 {
		return errors.New("start an idempotent producer: the cluster does not support InitProducerId")
	}
	_, err = r.Admin.InitProducer(ctx)
	return err
}

// MaxVersion returns the highest version of an API that the cluster offers, or -1.
func (r *Runner) MaxVersion(key kmsg.Key) int16 {
	version, _ := kversion.FromApiVersionsResponse(r.Versions).LookupMaxKeyVersion(int16(key))
	return version
}

// HasFeature reports whether the cluster has finalized a feature at that level or a higher one.
func (r *Runner) HasFeature(name string, level int16) bool {
	return slices.ContainsFunc(r.Versions.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
		return f.Name == name && f.MaxVersionLevel >= level
	})
}

// NewClient returns a client with the run's timeout, whose connections come from dial, which must
// provide the TLS layer. more overrides its options. The caller closes it.
func (r *Runner) NewClient(dial clientsecurity.DialFunc, more ...kgo.Opt) (*Client, error) {
	conns, err := kgo.NewClient(slices.Concat(r.Security.Options(), []kgo.Opt{
		kgo.SeedBrokers(r.Brokers...), kgo.Dialer(dial), kgo.ClientID(adminapi.VerifyClientID), kgo.DisableClientMetrics(),
		kgo.RequestRetries(0), // a change must not be repeated unnoticed
		kgo.RequestTimeoutOverhead(ResponseTimeout), kgo.MaxDecompressBatchBytes(MaxBatchBytes),
	}, more)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return &Client{Conns: conns, Timeout: r.Timeout}, nil
}

// StartProxy sets r.Proxy, which each workload needs before its load. hooks may watch the traffic.
func (r *Runner) StartProxy(hooks faultproxy.Options) (err error) {
	hooks.Security = r.Security
	hooks.Seed = r.Seed
	if r.Chaos {
		hooks.Rates = chaosRates
	}
	if r.Proxy, err = faultproxy.New(hooks); err != nil {
		return err
	}

	r.Proxy.PauseFaults(true)
	r.Defer(func() { _ = r.Proxy.Close() }) // it has no listener
	return nil
}

// RunLoad calls work with a context that ends with stop or after the run's duration, and injects
// faults until then. activity begins the line that is logged, and precedes the rate.
func (r *Runner) RunLoad(stop context.Context, activity string, work func(stop context.Context)) {
	faults := ""
	if r.Chaos {
		faults = fmt.Sprintf(", with network faults from seed %d", r.Seed)
	}
	r.Logf("%s up to %.6g records/s for %v%s", activity, r.LimitedRate(), r.Duration, faults)

	r.Proxy.PauseFaults(false)
	start := time.Now()
	limited, cancel := context.WithTimeout(stop, r.Duration)
	ended := make(chan time.Duration, 1)
	context.AfterFunc(limited, func() {
		r.Proxy.PauseFaults(true)
		ended <- time.Since(start)
	})

	work(limited)
	cancel()
	r.took = <-ended
	r.stopped = stop.Err() != nil
}

// Each calls do for the numbers below n, all at once, and returns the error of the lowest that
// fails.
func Each[N int | int32](n N, do func(N) error) error {
	errs := make([]error, n)
	var running sync.WaitGroup
	for i := range errs {
		running.Go(func() { errs[i] = do(N(i)) })
	}
	running.Wait()
	return cmp.Or(errs...)
}

// Doubt records a reason why the run proves nothing, unless it is already recorded.
func (r *Runner) Doubt(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reason := fmt.Sprintf(format, args...); !slices.Contains(r.doubts, reason) {
		r.doubts = append(r.doubts, reason)
	}
}

// Require makes the run inconclusive unless it has exercised a case.
func (r *Runner) Require(exercised bool, reason string) {
	if !exercised {
		r.Doubt("%s", reason)
	}
}

// Warn logs each distinct error once, after what has failed.
func (r *Runner) Warn(what string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.warnings) < maxWarnings && !slices.Contains(r.warnings, err.Error()) {
		r.warnings = append(r.warnings, err.Error())
		r.Logf("warning: %s: %v", what, err)
	}
}

func (r *Runner) report() *Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &Report{
		Topic: r.Topic, Duration: r.took, Stopped: r.stopped,
		Sent: r.Sent.Load(), Acknowledged: r.Acknowledged.Load(), Read: r.Read.Load(), Faults: r.Proxy.Counts(),
		Findings: r.Findings, Inconclusive: slices.Clone(r.doubts),
	}
}
