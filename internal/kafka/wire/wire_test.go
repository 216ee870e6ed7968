package wire

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// servedAPI is a row of apis with its key.
type servedAPI struct {
	key Key
	*api
}

// served lists the rows of apis. Produce is the first.
var served = func() (rows []servedAPI) {
	for key, a := range apis {
		if a != nil {
			rows = append(rows, servedAPI{Key(key), a})
		}
	}
	return rows
}()

func request(key Key, version int16) kmsg.Request {
	r := kmsg.RequestForKey(int16(key))
	r.SetVersion(version)
	return r
}

// allocated returns the number of bytes that f allocates.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestFlexibleVersionsMatchKmsg(t *testing.T) {
	for _, s := range served {
		for v := s.min; v <= s.max; v++ {
			if got, want := s.key.Flexible(v), request(s.key, v).IsFlexible(); got != want {
				t.Errorf("%s v%d: flexible %v, want %v", s.key, v, got, want)
			}
		}
		want := strings.Replace(kmsg.NameForKey(int16(s.key)), "PartitionAssignments", "PartitionReassignments", 1) // Kafka's name
		if got := s.key.String(); !strings.EqualFold(got, want) {
			t.Errorf("name of key %d is %s, want %s", int16(s.key), got, want)
		}
	}
	if Key(27).Flexible(9) || Key(27).String() != "API key 27" {
		t.Error("API key 27 is treated as known")
	}
}

func TestHeaderRoundTrip(t *testing.T) {
	for _, s := range served {
		for v := s.min; v <= s.max; v++ {
			for _, id := range []string{"", "a client", "\x00null"} {
				formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(id))
				if id == "\x00null" {
					formatter = kmsg.NewRequestFormatter()
				}
				req := request(s.key, v)
				frame := formatter.AppendRequest(nil, req, 77)
				n, err := ParseLength([4]byte(frame), 1<<20)
				if err != nil || n != len(frame)-4 {
					t.Fatalf("%s v%d: length %d, %v", s.key, v, n, err)
				}
				p := ParsePrefix([8]byte(frame[4:]))
				if p != (Prefix{s.key, v, 77}) || p.CheckFrame(n) != nil {
					t.Fatalf("%s v%d: prefix %+v, %v", s.key, v, p, p.CheckFrame(n))
				}
				client, body, err := p.ParseHeader(frame[12:])
				if err != nil || !bytes.Equal(body, req.AppendTo(nil)) {
					t.Fatalf("%s v%d: header: body %x, %v", s.key, v, body, err)
				}
				if wantNil := id == "\x00null"; wantNil != (client == nil) || !wantNil && string(client) != id {
					t.Fatalf("%s v%d: client ID %q, want %q", s.key, v, client, id)
				}
				if err := p.Decode(kmsg.RequestForKey(int16(s.key)), body); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func TestHeaderSkipsTags(t *testing.T) {
	p := Prefix{KeyMetadata, 9, 1}
	rest := []byte{0, 1, 'c', 2, 0, 3, 'a', 'b', 'c', 200, 1, 0, 'B'}
	client, body, err := p.ParseHeader(rest)
	if err != nil || string(client) != "c" || string(body) != "B" {
		t.Fatalf("client %q, body %q, %v", client, body, err)
	}
	for n := range len(rest) - 1 {
		if _, _, err := p.ParseHeader(rest[:n]); err == nil {
			t.Errorf("accepted a header truncated to %d bytes", n)
		}
	}
	for _, bad := range [][]byte{{0xff, 0xfe, 0}, {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f}, {0xff, 0xff, 1, 0, 0x80, 0x80, 0x80, 0x80, 0x80, 0}} {
		if _, _, err := p.ParseHeader(bad); err == nil {
			t.Errorf("header %x is accepted", bad)
		}
	}
}

func TestFrameSizeLimits(t *testing.T) {
	for _, n := range []int32{-1, -1 << 31, 0, 4, 9, 1001, 1<<31 - 1} {
		b := [4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}
		if _, err := ParseLength(b, 1000); err == nil {
			t.Errorf("length %d is accepted", n)
		}
	}
	for _, n := range []int{10, 1000} {
		if got, err := ParseLength([4]byte{0, 0, byte(n >> 8), byte(n)}, 1000); err != nil || got != n {
			t.Errorf("length %d: %d, %v", n, got, err)
		}
	}
	for _, s := range served {
		p := Prefix{Key: s.key}
		a := s.key.api()
		if s.key == KeyProduce {
			if err := p.CheckFrame(100 << 20); err != nil {
				t.Error(err)
			}
			continue
		}
		if err := p.CheckFrame(a.bytesMax); err != nil {
			t.Error(err)
		}
		if err := p.CheckFrame(a.bytesMax + 1); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: a frame of %d bytes is accepted", s.key, a.bytesMax+1)
		}
	}
	if err := (Prefix{Key: 27}).CheckFrame(10); err == nil || !strings.Contains(err.Error(), "unknown API key 27") {
		t.Errorf("unknown key: %v", err)
	}
}

func TestResponseHeader(t *testing.T) {
	for _, c := range []struct {
		p    Prefix
		want string
	}{
		{Prefix{KeyApiVersions, 4, 5}, "00000006000000054242"},
		{Prefix{KeyMetadata, 8, 5}, "00000006000000054242"},
		{Prefix{KeyMetadata, 9, -2}, "00000007fffffffe004242"},
	} {
		b := c.p.BeginResponse([]byte("xx"))
		b = append(b, "BB"...)
		EndResponse(b, 2)
		if got := fmt.Sprintf("%x", b[2:]); got != c.want {
			t.Errorf("%+v: %s, want %s", c.p, got, c.want)
		}
	}
}
