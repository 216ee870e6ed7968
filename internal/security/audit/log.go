package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/loglimit"
)

const (
	// queueBytesMax limits the lines that wait for the file, about 20,000. Successful changes may
	// use changeBytes more, so that a flood of failures or denials does not hide them.
	queueBytesMax = 4 << 20
	changeBytes   = 1 << 20
	// textBytesMax limits each text of an event.
	textBytesMax = 2 << 10
	// retryInterval is the pause after a failed write.
	retryInterval = time.Second
	// closeTimeout is how long Close waits for the file.
	closeTimeout = 2 * time.Second

	timeLayout = "2006-01-02T15:04:05.000Z07:00"
)

// sink is where lines go; see file.
type sink interface {
	io.WriteCloser
	// follow is called before each write. It reports whether that write starts a file.
	follow() (fresh bool, err error)
}

// Log writes events as JSON lines. It never delays a caller: while the file is slow or cannot be
// written, lines wait in a bounded queue, and those that do not fit are dropped and counted. A line
// with "event":"dropped" marks each gap. It is safe for concurrent use.
type Log struct {
	out     sink
	logger  *slog.Logger
	now     func() time.Time
	wake    chan struct{} // capacity 1
	closing chan struct{}
	done    chan struct{}

	recorded, dropped atomic.Int64
	problems          loglimit.Limiter

	mu    sync.Mutex
	queue []byte // whole lines
	gap   int64  // events dropped since the last line in queue
}

// Open opens or creates the file at path, and appends to it until Close. If the file is renamed,
// removed or truncated, as logrotate does, the next line starts a new one. logger gets the failures.
func Open(path string, logger *slog.Logger, now func() time.Time) (*Log, error) {
	out := &file{path: path}
	if err := out.open(); err != nil {
		return nil, err
	}
	return newLog(out, logger.With("file", path), now), nil
}

func newLog(out sink, logger *slog.Logger, now func() time.Time) *Log {
	l := &Log{
		out: out, logger: logger, now: now, problems: loglimit.Limiter{Interval: time.Minute},
		wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{}),
	}
	go l.run()
	return l
}

// Record queues an event with the current time, or drops it. It does not block.
func (l *Log) Record(e Event) {
	for _, text := range []*string{(*string)(&e.Principal), &e.Action, &e.Operation, &e.Resource, &e.Detail, &e.Result} {
		*text = loglimit.Shorten(*text, textBytesMax)
	}
	line, limit := encode(struct {
		Time string `json:"time"`
		Event
	}{l.timestamp(), e}), queueBytesMax
	if e.Kind == Change && e.Result == OK {
		limit += changeBytes
	}
	l.recorded.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue)+len(line) > limit {
		l.gap++
		l.dropped.Add(1)
		return
	}
	l.markGap()
	l.queue = append(l.queue, line...)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Counts returns how many events were passed to Record, and how many of them were dropped.
func (l *Log) Counts() (recorded, dropped int64) { return l.recorded.Load(), l.dropped.Load() }

// Close writes the queued lines and closes the file. It waits for at most 2 s.
func (l *Log) Close() {
	close(l.closing)
	select {
	case <-l.done:
	case <-time.After(closeTimeout):
		l.logger.Warn("audit log is stalled; its last events are lost")
	}
}

func (l *Log) timestamp() string { return l.now().UTC().Format(timeLayout) }

// encode returns a line of JSON. It also escapes the characters that JSON allows but a terminal
// acts on, such as C1 controls and changes of direction.
func encode(value any) (line []byte) {
	text, _ := json.Marshal(value) // strings, numbers and addresses always encode
	for _, r := range string(text) {
		if unicode.IsPrint(r) {
			line = append(line, string(r)...)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			line = fmt.Appendf(line, `\u%04x`, unit)
		}
	}
	return append(line, '\n')
}

// markGap queues a line for the events that were dropped since the last one. l.mu must be held.
func (l *Log) markGap() {
	if l.gap > 0 {
		l.queue = fmt.Appendf(l.queue, `{"time":%q,"event":"dropped","count":%d}`+"\n", l.timestamp(), l.gap)
		l.gap = 0
	}
}

func (l *Log) take() (lines []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markGap()
	lines, l.queue = l.queue, nil
	return lines
}

func (l *Log) run() {
	defer close(l.done)
	defer l.out.Close()
	for reported, last := int64(0), false; !last; {
		select {
		case <-l.wake:
		case <-l.closing:
			last = true
		}
		if !l.write(l.take()) {
			l.logger.Warn("audit log cannot be written; its last events are lost")
			return
		}
		if dropped := l.dropped.Load(); dropped > reported {
			l.warn("audit events were dropped because the file was too slow or not writable", "total", dropped)
			reported = dropped
		}
	}
}

// write retries until all lines are written, so that a full disk leaves no half line. It returns
// false if it gives up because of Close.
func (l *Log) write(lines []byte) bool {
	for torn := false; len(lines) > 0; {
		fresh, err := l.out.follow()
		if err != nil {
			l.warn("failed to reopen audit log; writing to the previous file", "error", err)
		}
		if fresh && torn { // the start of this line is in the previous file
			_, lines, _ = bytes.Cut(lines, []byte("\n"))
			torn = false
		}
		n, err := l.out.Write(lines)
		if err == nil {
			break
		}
		if n > 0 {
			torn, lines = lines[n-1] != '\n', lines[n:]
		}
		l.warn("failed to write audit log; retrying", "error", err)
		select {
		case <-time.After(retryInterval):
		case <-l.closing:
			return false
		}
	}
	return true
}

func (l *Log) warn(message string, attrs ...any) {
	if _, ok := l.problems.AllowKey(l.now(), message); ok {
		l.logger.Warn(message, attrs...)
	}
}
