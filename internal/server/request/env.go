package request

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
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
	Decompressors Decompressors
	// Metrics is set by the server, which knows the APIs, before the first request.
	Metrics *Metrics
	// StorageErrorLog rate-limits log lines about partitions that cannot be read or changed.
	StorageErrorLog loglimit.Line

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
	e := &Env{Config: config, Node: node, Log: log, Now: now, Decompressors: newDecompressors()}
	e.changeCtx, e.cancelChanges = context.WithCancel(context.Background())
	e.StorageErrorLog.Most = 1
	e.Budgets.setLimits(config.QueuedRequestBytesMax)
	return e, nil
}

// tick is how often the janitor looks. Connections note the time in ticks, which costs them no clock.
const Tick = time.Second

// ticksOf is how many ticks last for d: a wait of more ticks than that was never shorter.
func Ticks(d time.Duration) int64 {
	return int64((d + Tick - 1) / Tick)
}

// BeginStop ends the waits of requests that change something, now and from now on: they are answered with a timeout, and
// what they asked for may happen yet. It may be called while Serve runs, before its context ends.
func (e *Env) BeginStop() { e.cancelChanges() }

// storageFailed leaves a line in the log about a partition that could not be read or changed, but for what the partition
// has told already: clients ask again and again, and each line would say the same.
func (e *Env) LogStorageError(what string, topic *metadata.Topic, index int32, offset batch.Offset, err error) {
	if _, known := errcode.Of(err); known || errors.Is(err, raftgroup.ErrStopped) {
		return
	}
	if unsaid, now := e.StorageErrorLog.Due(e.Now()); now {
		e.Log.Error(what, "topic", topic.Name, "partition", index, "offset", int64(offset), "err", err, "similar", unsaid)
	}
}
