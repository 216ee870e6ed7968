package audit

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

var discard = slog.New(slog.DiscardHandler)

type parsedLine struct {
	Event
	Count int64
}

func parseLines(t *testing.T, text string) (all []parsedLine) {
	t.Helper()
	for line := range strings.Lines(text) {
		all = append(all, parsedLine{})
		if err := json.Unmarshal([]byte(line), &all[len(all)-1]); err != nil {
			t.Fatalf("line %q: %v", line, err)
		}
	}
	return all
}

func wantActions(t *testing.T, text string, want ...string) {
	t.Helper()
	var got []string
	for _, line := range parseLines(t, text) {
		got = append(got, line.Action)
	}
	if !slices.Equal(got, want) {
		t.Errorf("actions = %q, want %q", got, want)
	}
}

// withFile runs a test in virtual time, with a Log on a file that has the given content, if any.
func withFile(t *testing.T, content string, test func(t *testing.T, l *Log, path string)) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit.log")
		if content != "" {
			os.WriteFile(path, []byte(content), 0o600)
		}
		l, err := Open(path, discard, time.Now)
		if err != nil {
			t.Fatal(err)
		}
		test(t, l, path)
	})
}

func TestEventIsAppendedOnItsOwnLine(t *testing.T) {
	withFile(t, `{"torn`, func(t *testing.T, l *Log, path string) {
		l.Record(Event{Denial, "User:app", netip.MustParseAddr("127.0.0.1"), "public", "Produce", "WRITE", "Topic:pay", "", 0, "", "denied"})
		l.Close()
		want := `{"torn` + "\n" + `{"time":"2000-01-01T00:00:00.000Z","event":"denial","principal":"User:app","address":"127.0.0.1",` +
			`"listener":"public","action":"Produce","operation":"WRITE","resource":"Topic:pay","result":"denied"}` + "\n"
		if got := ostest.ReadText(t, path); got != want {
			t.Errorf("file = %s, want %s", got, want)
		}
	})
}

func TestUserTextStaysText(t *testing.T) {
	withFile(t, "", func(t *testing.T, l *Log, path string) {
		name := security.User("é\"}\n{\"event\":\"change\"}\r\x1b[2J\x7f\u009b\u202e\U000e0001")
		l.Record(Event{Kind: Login, Principal: name, Resource: strings.Repeat("x", 1<<20), Result: "\xff"})
		l.Close()
		text := ostest.ReadText(t, path)
		if lines := parseLines(t, text); len(lines) != 1 || lines[0].Principal != name || len(text) > 2*textBytesMax ||
			strings.ContainsFunc(strings.TrimSuffix(text, "\n"), func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("file = %q", text)
		}
		if info, _ := os.Stat(path); info.Mode().Perm() != 0o600 {
			t.Errorf("mode = %v, want 0600", info.Mode())
		}
	})
}

func TestLogFollowsRotation(t *testing.T) {
	withFile(t, "", func(t *testing.T, l *Log, path string) {
		defer l.Close()
		for action, rotate := range map[string]func(){
			"renamed":   func() { os.Rename(path, path+".1") },
			"replaced":  func() { os.Rename(path, path+".1"); os.WriteFile(path, nil, 0o640) },
			"truncated": func() { os.Truncate(path, 0) },
			"removed":   func() { os.Remove(path) },
		} {
			l.Record(Event{Action: "before"})
			synctest.Wait()
			rotate()
			l.Record(Event{Action: action})
			synctest.Wait()
			wantActions(t, ostest.ReadText(t, path), action)
		}
		os.Truncate(path, 0)
		os.Rename(path, path+".1")
		os.Mkdir(path, 0o700)
		l.Record(Event{Action: "cannot reopen"})
		synctest.Wait()
		wantActions(t, ostest.ReadText(t, path+".1"), "cannot reopen")
	})
}

// disk is a sink with limited space, whose writes wait until stalled is closed.
type disk struct {
	stalled chan struct{}
	mu      sync.Mutex
	space   int
	content bytes.Buffer
}

func (d *disk) Write(b []byte) (int, error) {
	if d.stalled != nil {
		<-d.stalled
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	n, _ := d.content.Write(b[:min(len(b), d.space)])
	if d.space -= n; n < len(b) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func (d *disk) follow() (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.content.Len() == 0, nil
}

func (d *disk) Close() error { return nil }

func TestStalledDiskDropsAndCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{stalled: make(chan struct{}), space: math.MaxInt}
		l := newLog(d, discard, time.Now)
		const denials = 3200
		l.Record(Event{Kind: Login})
		synctest.Wait()
		for i := range denials { // a failed change has no more room than a denial
			l.Record(Event{Kind: []Kind{Denial, Change}[i%2], Resource: strings.Repeat("x", textBytesMax)})
		}
		l.Record(Event{Kind: Change, Result: OK})
		start := time.Now()
		if l.Close(); time.Since(start) != closeTimeout {
			t.Errorf("Close took %s, want %s", time.Since(start), closeTimeout)
		}
		close(d.stalled)
		synctest.Wait()
		lines := parseLines(t, d.content.String())
		gap, last := lines[len(lines)-2], lines[len(lines)-1]
		recorded, dropped := l.Counts()
		if dropped == 0 || recorded != denials+2 || int64(len(lines)-1) != recorded-dropped || gap.Kind != "dropped" || gap.Count != dropped || last.Kind != Change {
			t.Errorf("%d events, %d dropped, %d lines that end with %+v, %+v", recorded, dropped, len(lines), gap, last)
		}
	})
}

func TestReadsAndOtherEventsDoNotDisplaceEachOther(t *testing.T) {
	for flood, other := range map[Kind]Kind{Read: Login, Denial: Read} {
		synctest.Test(t, func(t *testing.T) {
			d := &disk{stalled: make(chan struct{}), space: math.MaxInt}
			l := newLog(d, discard, time.Now)
			record := func(kind Kind) (kept bool) {
				_, before := l.Counts()
				l.Record(Event{Kind: kind, Resource: strings.Repeat("x", textBytesMax), Result: OK})
				_, after := l.Counts()
				return after == before
			}
			record(flood)
			synctest.Wait()

			for n := 0; record(flood); n++ {
				if n > (queueBytesMax+readBytesMax)/textBytesMax {
					t.Fatalf("%s events have no limit", flood)
				}
			}
			if !record(other) {
				t.Errorf("a flood of %s events has displaced a %s", flood, other)
			}
			close(d.stalled)
			synctest.Wait()
			if !record(flood) {
				t.Errorf("a %s is dropped although the queue is empty again", flood)
			}
			l.Close()
		})
	}
}

func TestFullDiskLeavesNoHalfLine(t *testing.T) {
	for _, truncate := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var logged strings.Builder
			d := &disk{space: 20}
			l := newLog(d, slog.New(slog.NewTextHandler(&logged, nil)), time.Now)
			l.Record(Event{Action: "torn"})
			l.Record(Event{Action: "queued"})
			<-time.After(30*time.Second + retryInterval/2)
			want := []string{"torn", "queued"}
			d.mu.Lock()
			if d.space = math.MaxInt; truncate {
				d.content.Reset()
				want = want[1:]
			}
			d.mu.Unlock()
			<-time.After(retryInterval)
			l.Close()
			wantActions(t, d.content.String(), want...)
			if strings.Count(logged.String(), "\n") != 1 || !strings.Contains(logged.String(), "no space left") {
				t.Errorf("logged %s, want the error once", &logged)
			}
		})
	}
}
