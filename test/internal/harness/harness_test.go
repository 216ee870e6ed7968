//go:build integration

package harness

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
)

func newTestHarness(out io.Writer) *Harness {
	s := New(out, time.Second, time.Millisecond)
	s.Partitions = []*Partition{{Topic: rawclient.Topic{Name: "t"}, History: history.New()}}
	return s
}

// wantViolation requires a violation that contains the text, or none if the text is empty.
func wantViolation(t *testing.T, s *Harness, violation string) {
	t.Helper()
	violations := s.Err()
	if violation == "" && violations != nil {
		t.Errorf("unexpected violation: %v", violations)
	}
	if violation != "" && (!errors.Is(violations, ErrViolated) || !strings.Contains(violations.Error(), violation)) {
		t.Errorf("violations = %v, want %q", violations, violation)
	}
}

func fetched(code int16, highWatermark int64, records []byte) kmsg.Response {
	return fakebroker.Fetched(0, code, highWatermark, records)
}

func TestConsumerDetectsViolations(t *testing.T) {
	payload := history.AppendPayload(nil, history.Value{Number: 1}, 40)
	changed := append([]byte(nil), payload...)
	changed[30]++
	good, bad := rawclient.Plain(payload).Bytes(), rawclient.Plain(changed).Bytes()
	tests := []struct {
		name      string
		polls     []kmsg.Response
		violation string
	}{
		{"no violation", []kmsg.Response{fetched(0, 0, nil), fetched(0, 1, good), fetched(0, 1, nil)}, ""},
		{"not ready", []kmsg.Response{fetched(CodeNotLeader, -1, nil)}, ""},
		{"error code not listed as retriable", []kmsg.Response{fetched(CodeStorage, -1, nil)}, "error code 56"},
		{"the high watermark falls", []kmsg.Response{fetched(0, 1, good), fetched(0, 0, nil)}, "fell from 1 to 0"},
		{"consumed records disappear", []kmsg.Response{fetched(0, 1, good), fetched(1, 0, nil)}, "error code 1"},
		{"above the high watermark", []kmsg.Response{fetched(0, 0, good)}, "above the high watermark"},
		{"corrupt payload", []kmsg.Response{fetched(0, 1, bad)}, "corrupt payload"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newTestHarness(io.Discard)
			r := NewConsumer(s, CodeNotLeader)
			conn, _ := fakebroker.Client(t, test.polls...)
			for range test.polls {
				r.poll(conn, s.Partitions[0], &r.cursor[0])
			}
			wantViolation(t, s, test.violation)
		})
	}
}

func TestConsumerChecksLogStartOffset(t *testing.T) {
	for _, test := range []struct {
		name            string
		requested, kept int64
		polls           []kmsg.Response
		violation       string
	}{
		{"deleted before it was read", 5, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil), fakebroker.Listed(5), fakebroker.Listed(5), fakebroker.Fetched(5, 0, 5, nil)}, ""},
		{"more deleted than requested", 5, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil), fakebroker.Listed(6), fakebroker.Listed(6)}, "deletion was requested before 5"},
		{"no deletion requested", 0, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil)}, "error code 1"},
		{"deleted records reappear", 5, 5, []kmsg.Response{fakebroker.Fetched(4, 0, 5, nil)}, "log start offset is 4"},
		{"log start offset too high", 5, 5, []kmsg.Response{fakebroker.Fetched(6, 0, 6, nil)}, "log start offset is 6"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestHarness(io.Discard)
			s.Partitions[0].RequestedStart.Store(test.requested)
			s.Partitions[0].ConfirmedStart.Store(test.kept)
			r := NewConsumer(s, CodeNotLeader, CodeStorage)
			conn, _ := fakebroker.Client(t, test.polls...)
			for r.poll(conn, s.Partitions[0], &r.cursor[0]) && r.cursor[0].highWatermark == 0 {
			}
			wantViolation(t, s, test.violation)
		})
	}
}

// verify still runs after a violation, but not after another error from load.
func TestRunVerifiesAfterViolation(t *testing.T) {
	ended := errors.New("interrupted")
	for _, test := range []struct {
		name           string
		load           error
		broken         bool
		verified, fine bool
	}{
		{"no violation", nil, false, true, true},
		{"interrupted", ended, false, false, false},
		{"violated", ErrViolated, true, true, false},
		{"violated at the end", nil, true, true, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestHarness(io.Discard)
			verified := false
			err := s.Run(t.Context(), func(context.Context) error {
				if test.broken {
					s.Violate("this")
				}
				return test.load
			}, func(context.Context) error {
				verified = true
				return nil
			})
			if verified != test.verified || (err == nil) != test.fine {
				t.Errorf("verified = %v, error = %v", verified, err)
			}
		})
	}
}

// The data directory is removed on success, kept on failure, and copied if its file system is
// temporary.
func TestFinishKeepsDataOnFailure(t *testing.T) {
	for _, test := range []struct {
		name   string
		err    error
		keepIn string
		kept   string // below the temporary directory
	}{
		{"right", nil, "keep", ""},
		{"wrong", errTest, "", "data"},
		{"failure on a temporary file system", errTest, "keep", "keep/kept"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			var out strings.Builder
			s := newTestHarness(&out)
			s.Data = filepath.Join(dir, "data")
			if err := errors.Join(os.Mkdir(s.Data, 0o700), os.WriteFile(filepath.Join(s.Data, "file"), nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			keepIn := test.keepIn
			if keepIn != "" {
				keepIn = filepath.Join(dir, keepIn)
			}
			if err := s.Finish(test.err, keepIn); !errors.Is(err, test.err) {
				t.Errorf("error %v", err)
			}
			if test.kept == "" {
				if _, err := os.Stat(s.Data); !errors.Is(err, os.ErrNotExist) || out.Len() > 0 {
					t.Errorf("%v, printed %q", err, out.String())
				}
				return
			}
			kept := filepath.Join(dir, test.kept)
			if _, err := os.Stat(filepath.Join(kept, "file")); err != nil || out.String() != "data directory kept: "+kept+"\n" {
				t.Errorf("%v, printed %q", err, out.String())
			}
		})
	}
}

var errTest = errors.New("history check failed")
