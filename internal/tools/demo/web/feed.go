package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/demo"
)

const (
	// eventsMax limits the events that a feed keeps. A run of all scenes has a few hundred.
	eventsMax = 10_000
	// writeTimeout limits each write to a page. A page that reads no more is disconnected.
	writeTimeout = 10 * time.Second
)

// Feed holds the events of one run for any number of pages. It is safe for concurrent use.
type Feed struct {
	now func() time.Time

	mu      sync.Mutex
	frames  [][]byte // encoded server-sent events; only appended to
	ended   bool
	changed chan struct{} // closed and replaced by each append
}

// NewFeed returns an empty feed. now is the clock for write deadlines.
func NewFeed(now func() time.Time) *Feed {
	return &Feed{now: now, changed: make(chan struct{})}
}

// Add appends an event without waiting for any page. An event beyond the feed's limit ends the
// feed with an error, which the pages show.
func (f *Feed) Add(event demo.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	data, err := json.Marshal(event)
	switch {
	case err != nil:
		f.endLocked(fmt.Errorf("encode event: %w", err))
	case len(f.frames) >= eventsMax:
		f.endLocked(fmt.Errorf("too many events: the page shows only the first %d", eventsMax))
	default:
		f.append("message", data)
	}
}

// End tells the pages that the run has finished, or that it failed with err. The feed ignores all
// later calls of Add and End.
func (f *Feed) End(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLocked(err)
}

func (f *Feed) endLocked(err error) {
	var outcome struct {
		Error string `json:"error,omitempty"`
	}
	if err != nil {
		outcome.Error = err.Error()
	}
	data, _ := json.Marshal(outcome) // a string always encodes
	f.append("end", data)
	f.ended = true
}

// append adds a server-sent event. data is JSON, so it has no line break that would end the event.
func (f *Feed) append(name string, data []byte) {
	if f.ended {
		return
	}
	f.frames = append(f.frames, fmt.Appendf(nil, "event: %s\ndata: %s\n\n", name, data))
	close(f.changed)
	f.changed = make(chan struct{})
}

// after returns the frames that follow the first n, and a channel that is closed when there are
// more. The channel is nil if the feed has ended.
func (f *Feed) after(n int) (frames [][]byte, more <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended {
		return f.frames[n:], nil
	}
	return f.frames[n:], f.changed
}

// stream sends all events from the start, until the feed ends or the connection closes.
func (f *Feed) stream(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	if r.Method == http.MethodHead {
		return
	}
	response := http.NewResponseController(w)
	for sent := 0; ; {
		frames, more := f.after(sent)
		// The server's own write timeout covers a whole response, and a run can take longer.
		_ = response.SetWriteDeadline(f.now().Add(writeTimeout))
		for _, frame := range frames {
			if _, err := w.Write(frame); err != nil {
				return
			}
		}
		sent += len(frames)
		if response.Flush() != nil || more == nil {
			return
		}
		select {
		case <-more:
		case <-r.Context().Done():
			return
		}
	}
}
