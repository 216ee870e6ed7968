package request

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// Env is the state that all request handlers of one server share. It is safe for concurrent use.
type Env struct {
	Config Config
	Node   Node
	Log    *slog.Logger
	// Now is the only clock that handlers read. Timers come from package time.
	Now func() time.Time

	Frames        FramePool
	Budgets       Budgets
	Decompressors *Decompressors
	compressors   compressors
	// TransactionWriters is shared by the handlers of Produce and TxnOffsetCommit.
	TransactionWriters TransactionWriters
	// Metrics is set by the server, which knows the APIs, before the first request.
	Metrics *Metrics
	// StorageErrorLog rate-limits log lines about partitions that cannot be read or changed.
	StorageErrorLog loglimit.Limiter
	// tooLargeLog rate-limits log lines about requests above the size limits.
	tooLargeLog loglimit.Limiter
	limitLog    sharedlimit.Log
	denials     denials
	auditLimit  auditLimit
	recent      recentFailures

	// changeCtx is canceled by BeginStop, and with it every ChangeContext.
	changeCtx     context.Context
	cancelChanges context.CancelFunc
}

// NewEnv returns an Env without Metrics. It fails if a setting is out of range.
func NewEnv(config Config, node Node, log *slog.Logger, now func() time.Time) (*Env, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	e := &Env{Config: config, Node: node, Log: log, Now: now, Decompressors: config.Decompressors}
	if e.Decompressors == nil {
		e.Decompressors = NewDecompressors(config.Memory)
	}
	e.changeCtx, e.cancelChanges = context.WithCancel(context.Background())
	e.denials.log.Lines = denialLogLines
	e.Budgets.setLimits(config.QueuedRequestBytesMax, config.Memory)
	e.Frames.hugeBytes = config.Memory.HugeBuffer()
	return e, nil
}

// Tick is the interval of the server's periodic checks. Connections record times in ticks to avoid
// reading the clock.
const Tick = time.Second

// Ticks converts d to ticks, rounding up, so that a wait of more ticks is never shorter than d.
func Ticks(d time.Duration) int64 {
	return int64((d + Tick - 1) / Tick)
}

// BeginStop ends all current and future waits for changes. Those requests respond with a timeout,
// and their changes may still take effect. It may be called while the server is still serving.
func (e *Env) BeginStop() { e.cancelChanges() }

// LogStorageError logs, rate-limited, that a partition could not be read or changed. It skips
// errors that have a Kafka code: the partition has reported those itself, and client retries would
// only repeat the line.
func (e *Env) LogStorageError(what string, topic *metadata.Topic, index int32, offset batch.Offset, err error) {
	if _, known := errcode.Of(err); known || errors.Is(err, raftgroup.ErrStopped) {
		return
	}
	if suppressed, ok := e.StorageErrorLog.Allow(e.Now()); ok {
		e.Log.Error(what, "topic", topic.Name, "partition", index, "offset", int64(offset), "error", err, "suppressed", suppressed)
	}
}

// LogLimit logs, rate-limited, that a limit which users share is reached, with further attributes.
func (e *Env) LogLimit(reached sharedlimit.Event, where ...any) {
	e.limitLog.Write(e.Log, e.Now(), reached, where...)
}

// ErrorMessage returns the error message for a failure of the node, a partition or the coordinator
// in a response with the given code; see errcode.Message. A cause that clients must not see is
// logged, rate-limited.
func (e *Env) ErrorMessage(code errcode.Code, err error) string {
	text, withheld := errcode.Message(code, err)
	if withheld {
		if suppressed, ok := e.StorageErrorLog.AllowKey(e.Now(), code); ok {
			e.Log.Warn("request failed", "code", code.Name(), "error", err, "suppressed", suppressed)
		}
	}
	return text
}

// A request that changes something waits for its own timeout, but at most ChangeTimeoutMax.
// Parallel runs at most ParallelMax operations of one request at a time.
const (
	ChangeTimeoutMax = 5 * time.Minute
	ParallelMax      = 64
)

// ChangeContext returns the context for a request that changes something. It ends after
// timeoutMillis or at BeginStop. Without a positive timeout, Kafka starts the change and reports a
// timeout at once; this waits for Config.AutoCreateTimeout instead, because the change usually
// finishes before the client could ask again. The change gets as long after the client hangs up.
func (e *Env) ChangeContext(c *Call, timeoutMillis int32) (context.Context, context.CancelFunc) {
	timeout := time.Duration(timeoutMillis) * time.Millisecond
	if timeout <= 0 {
		timeout = e.Config.AutoCreateTimeout
	}
	ctx, cancel := context.WithTimeout(c.Ctx, min(timeout, ChangeTimeoutMax))
	aborted := c.Aborted
	go func() {
		select {
		case <-aborted:
		case <-ctx.Done():
			return
		}
		if delay.Sleep(ctx, e.Config.AutoCreateTimeout) {
			cancel()
		}
	}()
	return untilStopped(ctx, cancel, c.Env.changeCtx)
}

// untilStopped makes ctx end when stop does.
func untilStopped(ctx context.Context, cancel context.CancelFunc, stop context.Context) (context.Context, context.CancelFunc) {
	release := context.AfterFunc(stop, cancel)
	return ctx, func() {
		release()
		cancel()
	}
}

// Parallel calls change for 0 to n-1, up to ParallelMax at a time, and waits for all calls. One
// slow operation thus does not use up the timeout of the others. A panic stops the broker.
func Parallel(n int, change func(i int)) {
	ParallelReads(n, func(i int) {
		defer invariant.NoPanic("executing a change")
		change(i)
	})
}

// ParallelReads is Parallel for calls that change nothing. A panic continues in the caller.
func ParallelReads(n int, read func(i int)) {
	var group panics.Group
	var started atomic.Int64
	for range min(n, ParallelMax) {
		group.Go(func() {
			for i := int(started.Add(1)) - 1; i < n; i = int(started.Add(1)) - 1 {
				read(i)
			}
		})
	}
	group.Wait()
}
