package session

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"
)

// TestVectors runs the scripts in testdata. The commands are:
//
//	new sessions=N bytes=N   create a cache; a partition takes one byte, and IDs are 1, 2, ...
//	pass DURATION            advance the clock
//	open PARTITIONS [by-id]  open and release a session
//	use ID EPOCH [by-id]     acquire a session
//	resize ID PARTITIONS     resize an acquired session
//	release ID               release a session
//	end ID                   end a session
//	show                     print all sessions and the totals
//
// The output of a command lists the sessions to free.
func TestVectors(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := &script{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string { return s.run(t, d) })
	})
}

// script is the state of one testdata file. Each session's state is its ID.
type script struct {
	cache *Cache[*int32]
	ids   int32
	now   time.Time
	used  map[int32]*Session[*int32]
}

func sized(partitions int) Size { return Size{Partitions: partitions, Bytes: int64(partitions)} }

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	if d.Cmd == "new" {
		var b Limits
		var bytes int
		d.ScanArgs(t, "sessions", &b.Sessions)
		d.ScanArgs(t, "bytes", &bytes)
		b.Bytes = int64(bytes)
		*s = script{now: time.Unix(1e9, 0), used: make(map[int32]*Session[*int32])}
		s.cache = New[*int32](b, func() int32 { s.ids++; return s.ids })
		return ""
	}
	byID := len(d.CmdArgs) > 0 && d.CmdArgs[len(d.CmdArgs)-1].Key == "by-id"
	arg := func(i int) int {
		var n int
		if _, err := fmt.Sscan(d.CmdArgs[i].Key, &n); err != nil {
			d.Fatalf(t, "argument %d: %v", i, err)
		}
		return n
	}
	switch d.Cmd {
	case "pass":
		by, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		s.now = s.now.Add(by)
	case "open":
		state := new(int32)
		opened, free := s.cache.Open(s.now, byID, sized(arg(0)), state)
		if opened == nil {
			return "cache full" + freed(free)
		}
		*state = opened.ID()
		free = append(free, s.cache.Release(s.now, opened)...)
		return fmt.Sprintf("session %d", opened.ID()) + freed(free)
	case "use":
		used, err := s.cache.Acquire(int32(arg(0)), int32(arg(1)), byID)
		if err != nil {
			return err.Error()
		}
		s.used[used.ID()] = used
	case "resize":
		ok, free := s.cache.Resize(s.now, s.used[int32(arg(0))], sized(arg(1)))
		return map[bool]string{true: "fits", false: "cache full"}[ok] + freed(free)
	case "release":
		return "released" + freed(s.cache.Release(s.now, s.used[int32(arg(0))]))
	case "end":
		return "ended" + freed(s.cache.End(int32(arg(0))))
	case "show":
		return s.show()
	default:
		d.Fatalf(t, "unknown command")
	}
	return ""
}

func freed(free []*int32) string {
	text := ""
	for _, id := range free {
		text += fmt.Sprintf(", frees %d", *id)
	}
	return text
}

func (s *script) show() string {
	var lines []string
	for id, e := range s.cache.open {
		lines = append(lines, fmt.Sprintf("%d: epoch %d, %d partitions, in use %v", id, e.epoch, e.size.Partitions, e.inUse))
	}
	slices.Sort(lines)
	open, size, evicted := s.cache.Stats()
	return fmt.Sprintf("%s\n%d sessions, %d partitions, %d evicted", strings.Join(lines, "\n"), open, size.Partitions, evicted)
}

func TestEpochWrapsToOne(t *testing.T) {
	c := New[int](Limits{1, 1}, func() int32 { return 5 })
	s, _ := c.Open(time.Time{}, false, Size{}, 0)
	for _, epoch := range []int32{math.MaxInt32 - 1, math.MaxInt32, 1, 2} {
		c.Release(time.Time{}, s)
		if epoch == math.MaxInt32-1 {
			s.epoch = epoch
		}
		if _, err := c.Acquire(5, epoch, false); err != nil {
			t.Errorf("Acquire(epoch %d) = %v, want nil", epoch, err)
		}
	}
}

// For any sequence of operations the limits hold, the total matches the sessions, and each session
// is freed once, when not in use.
func TestInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limits := Limits{rapid.IntRange(0, 4).Draw(t, "sessions"), rapid.Int64Range(0, 40).Draw(t, "bytes")}
		c := New[*bool](limits, func() int32 { return rapid.Int32Range(1, 9).Draw(t, "id") })
		now := time.Unix(0, 0)
		alive, used := map[*bool]Size{}, map[*Session[*bool]]bool{}
		free := func(list []*bool) {
			for _, state := range list {
				if _, ok := alive[state]; !ok {
					t.Fatal("session freed twice")
				}
				for s := range used {
					if s.State == state {
						t.Fatal("session freed while in use")
					}
				}
				delete(alive, state)
			}
		}
		size := func() Size { return sized(rapid.IntRange(0, 15).Draw(t, "partitions")) }
		anyUsed := func() *Session[*bool] {
			for s := range used {
				return s
			}
			return nil
		}
		t.Repeat(map[string]func(*rapid.T){
			"pass": func(t *rapid.T) { now = now.Add(time.Duration(rapid.IntRange(0, 200).Draw(t, "s")) * time.Second) },
			"open": func(t *rapid.T) {
				state, size := new(bool), size()
				s, list := c.Open(now, false, size, state)
				free(list)
				if s != nil {
					alive[state], used[s] = size, true
				}
			},
			"use": func(t *rapid.T) {
				id := rapid.Int32Range(1, 9).Draw(t, "id")
				if e := c.open[id]; e != nil {
					s, err := c.Acquire(id, e.epoch, false)
					if (err == nil) == used[e] {
						t.Fatalf("in use = %v, but Acquire error = %v", used[e], err)
					}
					if err == nil {
						used[s] = true
					}
				}
			},
			"resize": func(t *rapid.T) {
				if s := anyUsed(); s != nil {
					size := size()
					ok, list := c.Resize(now, s, size)
					free(list)
					if alive[s.State] = size; !ok {
						free(c.End(s.ID()))
						delete(used, s)
						free(c.Release(now, s))
					}
				}
			},
			"release": func(*rapid.T) {
				if s := anyUsed(); s != nil {
					delete(used, s)
					free(c.Release(now, s))
				}
			},
			"end": func(t *rapid.T) { free(c.End(rapid.Int32Range(1, 9).Draw(t, "id"))) },
			"": func(t *rapid.T) {
				var sum Size
				for _, size := range alive {
					sum.Partitions += size.Partitions
					sum.Bytes += size.Bytes
				}
				open, size, _ := c.Stats()
				if open > limits.Sessions || size.Bytes > limits.Bytes || size != sum {
					t.Fatalf("%d sessions with %+v, want %+v within %+v", open, size, sum, limits)
				}
			},
		})
	})
}
