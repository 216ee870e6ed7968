package outbox

import (
	"log/slog"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// describe returns an error as one printable line, which the database can store.
func describe(err error) string {
	return escape.Message(strings.Join(strings.Fields(err.Error()), " "))
}

// repeatInterval is the time after which a problem that lasts is logged again.
const repeatInterval = time.Minute

// problemLog logs the results of an operation that is repeated, without a line for each attempt.
type problemLog struct {
	log *slog.Logger
	now func() time.Time
	// failing is the message for an error, and recovered that for the next success.
	failing, recovered string

	last   string // empty after a success
	logged time.Time
}

func (l *problemLog) note(err error) {
	if err == nil {
		if l.last != "" {
			l.log.Info(l.recovered)
		}
		l.last = ""
		return
	}

	text, now := describe(err), l.now()
	if text != l.last || now.Sub(l.logged) >= repeatInterval {
		l.log.Warn(l.failing, "error", text)
		l.last = text
		l.logged = now
	}
}
