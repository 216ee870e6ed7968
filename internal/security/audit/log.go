// Package audit records logins, denials, administrative changes and reads over HTTP. A Log writes
// them to a file, and a Recent keeps the latest failures in memory.
//
// Invariants:
//
//  1. Recording an event never waits for a file.
//  2. Memory is bounded, and a reader can tell that events were dropped.
package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/security"
)

// Kind classifies an Event.
type Kind string

// The kinds of events.
const (
	Login  Kind = "login"  // an attempt to authenticate
	Denial Kind = "denial" // an operation that the ACLs do not allow
	Change Kind = "change" // a request that changes topics, configs, groups, nodes or security, or a backup
	Read   Kind = "read"   // records that the HTTP API has returned, searched or looked up
)

// Event is one line of the audit log. It must contain no secret.
type Event struct {
	Kind      Kind               `json:"event"`
	Principal security.Principal `json:"principal,omitempty"` // empty if a login failed before naming one
	Address   netip.Addr         `json:"address"`
	Listener  string             `json:"listener"`
	// Action is the API, or the mechanism of a login.
	Action string `json:"action"`
	// Operation is the ACL operation of a denial.
	Operation string `json:"operation,omitempty"`
	// Resource is TYPE:NAME, such as Topic:payments.
	Resource string `json:"resource,omitempty"`
	// Detail says what a change or a read does, if Action and Resource do not.
	Detail string `json:"detail,omitempty"`
	// Records counts the records of a read. Offsets has the lowest and the highest of them in each
	// partition, as in "0:17-20,3:5".
	Records int    `json:"records,omitempty"`
	Offsets string `json:"offsets,omitempty"`
	// Result is OK, or else says why the action failed.
	Result string `json:"result"`
}

// OK is the Result of an action that succeeded.
const OK = "ok"

const (
	// queueBytesMax limits the lines that wait for the file, about 20,000. Successful changes may
	// use changeBytes more, so that a flood of failures or denials does not hide them.
	queueBytesMax = 4 << 20
	changeBytes   = 1 << 20
	// readBytesMax limits the lines of reads, which do not count toward queueBytesMax. So reads and
	// other events never displace each other.
	readBytesMax = 4 << 20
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

	mu        sync.Mutex
	queue     []byte // whole lines
	readBytes int    // of the lines in queue that are reads
	gap       int64  // events dropped since the last line in queue
}

// Open opens or creates the file at path, and appends to it until Close. If the file is renamed,
// removed or truncated, as logrotate does, the next line starts a new one. logger gets the
// failures.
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
	for _, text := range []*string{(*string)(&e.Principal), &e.Action, &e.Operation, &e.Resource, &e.Detail, &e.Offsets, &e.Result} {
		*text = loglimit.Shorten(*text, textBytesMax)
	}
	line := encode(struct {
		Time string `json:"time"`
		Event
	}{l.timestamp(), e})
	l.recorded.Add(1)

	l.mu.Lock()
	defer l.mu.Unlock()
	if len(line) > l.room(&e) {
		l.gap++
		l.dropped.Add(1)
		return
	}
	l.markGap()
	l.queue = append(l.queue, line...)
	if e.Kind == Read {
		l.readBytes += len(line)
	}
	workqueue.Signal(l.wake)
}

// room returns the bytes that the queue has left for an event. l.mu must be held.
func (l *Log) room(e *Event) int {
	switch others := len(l.queue) - l.readBytes; {
	case e.Kind == Read:
		return readBytesMax - l.readBytes
	case e.Kind == Change && e.Result == OK:
		return queueBytesMax + changeBytes - others
	default:
		return queueBytesMax - others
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
func encode(value any) []byte {
	text, _ := json.Marshal(value) // strings, numbers and addresses always encode
	return []byte(escape.JSON(string(text)) + "\n")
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
	l.readBytes = 0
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

// file is the sink for whichever file a path names at the time of a write.
type file struct {
	*os.File
	path string
	info os.FileInfo // of File
}

// open replaces the open file, unless it fails.
func (f *file) open() error {
	// O_NONBLOCK makes a pipe without a reader an error instead of a wait.
	next, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return err
	}
	info, err := next.Stat()
	if err != nil {
		next.Close()
		return err
	}
	if info.Mode().IsRegular() && endsWithinLine(f.path, info.Size()) {
		_, _ = next.WriteString("\n") // a failure shows at the first event
	}
	if f.File != nil {
		f.File.Close()
	}
	f.File, f.info = next, info
	return nil
}

// endsWithinLine reports whether a crash has left an incomplete last line.
func endsWithinLine(path string, size int64) bool {
	r, err := os.Open(path)
	if err != nil {
		return false
	}
	defer r.Close()
	var last [1]byte
	_, err = r.ReadAt(last[:], size-1)
	return err == nil && last[0] != '\n'
}

func (f *file) follow() (fresh bool, err error) {
	if info, err := os.Stat(f.path); err == nil && os.SameFile(info, f.info) {
		return info.Mode().IsRegular() && info.Size() == 0, nil
	}
	err = f.open()
	return err == nil, err
}
