package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Server answers Kafka requests for one node. It is made by New and holds no connection until Serve. It is a
// prometheus.Collector of its figures.
type Server struct {
	Config       Config
	Node         Node
	coordinator  *coordinator.Coordinator
	Log          *slog.Logger
	Now          func() time.Time
	apis         []api
	downTicks    atomic.Pointer[map[int32]int64] // for how many ticks brokers are away; replaced, never changed
	Frames       frames
	produceCalls sync.Pool // of *produceCall
	Budgets      budgets
	// What compressed batches are inflated with.
	Decompressors inflaters
	sessions      fetchSessions
	Metrics       *metrics
	serving       atomic.Pointer[connections] // of the last Serve; nil before it
	// changes ends, by endChanges, when nothing may be waited for any more that a request changes.
	changeCtx     context.Context
	cancelChanges context.CancelFunc
	// For the log: partitions that cannot be read or changed, connections that are refused, and those that are closed
	// because of what they sent or did not take, or could not be accepted.
	StorageErrorLog, connLimitLog, closeLog, acceptErrorLog loglimit.Line
	rejectionLog                                            rejectionLog
}

// New makes a server. groups are the consumer groups of the same node. It fails when a setting is out of its bounds. now is the clock.
func New(config Config, node Node, groups *coordinator.Coordinator, log *slog.Logger, now func() time.Time) (*Server, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{Config: config, Node: node, coordinator: groups, Log: log, Now: now, apis: apis}
	s.changeCtx, s.cancelChanges = context.WithCancel(context.Background())
	s.StorageErrorLog.Most, s.connLimitLog.Most, s.closeLog.Most, s.acceptErrorLog.Most = 1, 1, 100, 10
	s.downTicks.Store(new(map[int32]int64))
	s.Metrics = newMetrics(s.apis)
	s.Budgets.setLimits(config.QueuedRequestBytesMax)
	s.sessions.init(config.FetchSessionsMax)
	s.Decompressors = newInflaters()
	return s, nil
}

// BeginStop ends the waits of requests that change something, now and from now on: they are answered with a timeout, and
// what they asked for may happen yet. It may be called while Serve runs, before its context ends.
func (s *Server) BeginStop() { s.cancelChanges() }

// api finds the row of an API in the dispatch table.
func (s *Server) api(key wire.Key) (api, bool) {
	for _, a := range s.apis {
		if a.key == key {
			return a, true
		}
	}
	return api{}, false
}

// storageFailed leaves a line in the log about a partition that could not be read or changed, but for what the partition
// has told already: clients ask again and again, and each line would say the same.
func (s *Server) LogStorageError(what string, topic *metadata.Topic, index int32, offset batch.Offset, err error) {
	if _, known := codeOf(err); known || errors.Is(err, raftgroup.ErrStopped) {
		return
	}
	if unsaid, now := s.StorageErrorLog.Due(s.Now()); now {
		s.Log.Error(what, "topic", topic.Name, "partition", index, "offset", int64(offset), "err", err, "similar", unsaid)
	}
}

// Accepting pauses after a failure, such as a lack of file descriptors, for a time that doubles between these.
const (
	acceptPauseMin = 5 * time.Millisecond
	acceptPauseMax = time.Second
)

// Serve accepts connections from l until ctx ends, and then stops: it closes l, lets the requests in flight finish,
// and closes each connection when its answers are written, all of them after Config.StopTimeout. Produces are in
// flight until their partitions answer, so the partitions must be stopped after Serve has returned. The error is that
// of a listener which failed for good; connections that had to be cut are a line in the log.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	// Handlers may go on after ctx has ended, until the stop runs out of time.
	handlerCtx, abortHandlers := context.WithCancel(context.WithoutCancel(ctx))
	defer abortHandlers()
	stop := context.AfterFunc(ctx, func() { s.BeginStop(); l.Close() })
	defer stop()
	group := newConnections()
	s.serving.Store(group)
	var watching sync.WaitGroup
	watching.Go(func() { (&connReaper{s, group}).run(ctx) })
	err := s.accept(ctx, l, func(nc net.Conn) {
		if group.start(newConnection(s, group, nc, handlerCtx, ctx.Done()), s.Config.MaxConnections) {
			s.Metrics.ConnsAccepted.Inc()
			return
		}
		nc.Close()
		s.Metrics.ConnsRejected.Inc()
		if unsaid, now := s.connLimitLog.Due(s.Now()); now {
			s.Log.Warn("connections refused: max.connections are open", "max.connections", s.Config.MaxConnections,
				"refused", unsaid+1, "remote", nc.RemoteAddr().String())
		}
	})
	s.BeginStop()
	end()
	watching.Wait()
	if aborted, waiting := group.stop(s.Config.StopTimeout, abortHandlers); aborted > 0 {
		s.Log.Warn("connections cut: their requests had not ended, or their clients did not read the answers",
			"connections", aborted, "after", s.Config.StopTimeout, "waiting_for_a_partition", waiting)
	}
	return err
}

// accept hands connections to serve until ctx ends or the listener fails for good.
func (s *Server) accept(ctx context.Context, l net.Listener, serve func(net.Conn)) error {
	var pause time.Duration
	for {
		nc, err := l.Accept()
		switch {
		case err == nil && ctx.Err() == nil:
			pause = 0
			serve(nc)
		case ctx.Err() != nil:
			if err == nil {
				nc.Close()
			}
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept connection: %w", err)
		default:
			pause = min(max(2*pause, acceptPauseMin), acceptPauseMax)
			if unsaid, now := s.acceptErrorLog.Due(s.Now()); now {
				s.Log.Error("accept connection failed", "err", err, "pause", pause, "similar", unsaid)
			}
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
		}
	}
}
