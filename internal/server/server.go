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
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/groups"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Server answers Kafka requests for one node. It is made by New and holds no connection until Serve. It is a
// prometheus.Collector of its figures.
type Server struct {
	*request.Env

	// Fetch is exported because the tests of package fetch inspect its sessions.
	Fetch  *fetch.Handler
	groups *groups.Handler
	admin  *admin.Handler
	apis   []api

	produceCalls sync.Pool                   // of *produceCall
	serving      atomic.Pointer[connections] // of the latest Serve; nil before the first

	// Log rate limiters for connections rejected at max.connections, connections closed because
	// of the client's behavior, and Accept errors.
	connLimitLog, closeLog, acceptErrorLog loglimit.Line
	rejectionLog                           rejectionLog
}

// Config holds the broker settings that the server and its handlers use.
type Config = request.Config

// New makes a server. groups are the consumer groups of the same node. It fails when a setting is out of its bounds. now is the clock.
func New(config Config, node request.Node, coord *coordinator.Coordinator, log *slog.Logger, now func() time.Time) (*Server, error) {
	env, err := request.NewEnv(config, node, log, now)
	if err != nil {
		return nil, err
	}
	s := &Server{Env: env, Fetch: fetch.New(env), groups: groups.New(env, coord), admin: admin.New(env)}
	s.connLimitLog.Most, s.closeLog.Most, s.acceptErrorLog.Most = 1, 100, 10
	s.apis = s.dispatchTable()
	keys := make([]wire.Key, len(s.apis))
	for i, a := range s.apis {
		keys[i] = a.key
	}
	env.Metrics = request.NewMetrics(keys)
	return s, nil
}

// api finds the row of an API in the dispatch table.
func (s *Server) api(key wire.Key) (api, bool) {
	for _, a := range s.apis {
		if a.key == key {
			return a, true
		}
	}
	return api{}, false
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
