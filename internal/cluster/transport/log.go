package transport

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

// repeatInterval is the time after which an identical log line may repeat.
const repeatInterval = time.Minute

// limitedLog logs each distinct combination of message and attributes at most once per
// repeatInterval.
type limitedLog struct {
	out     *slog.Logger
	ticks   *atomic.Int64
	limiter loglimit.Limiter
}

func newLimitedLog(out *slog.Logger, ticks *atomic.Int64) *limitedLog {
	return &limitedLog{out: out, ticks: ticks, limiter: loglimit.Limiter{Interval: repeatInterval}}
}

func (l *limitedLog) info(msg string, attrs ...any) { l.log(slog.LevelInfo, msg, attrs, nil) }
func (l *limitedLog) warn(msg string, attrs ...any) { l.log(slog.LevelWarn, msg, attrs, nil) }
func (l *limitedLog) fail(msg string, attrs ...any) { l.log(slog.LevelError, msg, attrs, nil) }

// log writes a line unless it is suppressed. Only then does it call extra, which may be nil, for
// further attributes.
func (l *limitedLog) log(level slog.Level, msg string, attrs []any, extra func() []any) {
	now := time.Time{}.Add(time.Duration(l.ticks.Load()) * tickInterval)
	suppressed, ok := l.limiter.AllowKey(now, fmt.Sprintln(msg, attrs))
	if !ok {
		return
	}
	if extra != nil {
		attrs = append(extra(), attrs...)
	}
	if suppressed > 0 {
		attrs = append(attrs, "suppressed", suppressed)
	}

	l.out.Log(context.Background(), level, msg, attrs...)
}

// warnGroup logs a rate-limited warning about a Raft group, with its partition if that is known.
func (t *Transport) warnGroup(group raftid.Group, msg string, attrs ...any) {
	t.log.log(slog.LevelWarn, msg, append([]any{"raft_group", group}, attrs...), func() []any {
		if t.config.GroupAttrs == nil {
			return nil
		}
		return t.config.GroupAttrs(group)
	})
}
