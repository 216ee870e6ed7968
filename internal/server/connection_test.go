package server_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A produce response is written as PARTITION:ERROR@BASE_OFFSET,LOG_START for each partition. So
// "0:0@9,0 1:7@-1,-1" means that partition 0 stored its batch at offset 9, and that partition 1
// failed with error 7.

// A malformed frame closes its connection with one log line, and other connections are unaffected.
func TestMalformedFrameClosesItsConnection(t *testing.T) {
	good := kafkatest.Frame(kafkatest.Metadata(9, "t"), 1)
	produce := kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), 1)
	change := func(b []byte, at int, to ...byte) []byte {
		b = bytes.Clone(b)
		copy(b[at:], to)
		return b
	}
	for name, x := range map[string]struct {
		bytes     []byte
		truncated bool // the client closes the connection after sending
		words     string
	}{
		"negative length":                 {[]byte{0xff, 0xff, 0xff, 0xff}, false, "below"},
		"zero length":                     {[]byte{0, 0, 0, 0}, false, "below"},
		"length 9":                        {[]byte{0, 0, 0, 9}, false, "below"},
		"an HTTP request":                 {[]byte("GET / HTTP/1.1\r\n\r\n"), false, "above the limit of 104857600"},
		"produce above the limit":         {change(produce, 0, 0x06, 0x40, 0, 1), false, "above the limit of 104857600"},
		"metadata above its limit":        {change(good, 0, 2, 0, 0, 1), false, "Metadata v9 has 33554433 bytes, above the limit of 33554432"},
		"unknown API":                     {change(good, 4, 0, 27), false, "unknown API key 27"},
		"negative API":                    {change(good, 4, 0xff, 0xff), false, "unknown API key -1"},
		"version too new":                 {change(good, 6, 0, 14), false, `unsupported Metadata version 14 from client ID "test": supported versions are 0 to 13`},
		"version too old":                 {change(good, 4, 0, 1, 0, 3), false, "unsupported Fetch version 3"},
		"negative version":                {change(good, 6, 0xff, 0xff), false, "version -1"},
		"negative ApiVersions":            {change(good, 4, 0, 18, 0x80, 0), false, "ApiVersions version -32768"},
		"truncated in the length":         {good[:3], true, "truncated request"},
		"truncated after the length":      {good[:4], true, "truncated request"},
		"truncated in the prefix":         {good[:9], true, "truncated request"},
		"truncated after the prefix":      {good[:12], true, "truncated request"},
		"truncated in the header":         {good[:13], true, "truncated request"},
		"truncated in the body":           {good[:len(good)-1], true, "truncated request"},
		"client ID beyond the end":        {change(good, 12, 0x7f, 0xff), false, "header"},
		"client ID of -2":                 {change(good, 12, 0xff, 0xfe), false, "header"},
		"malformed body":                  {change(good, len(good)-6, 0xff, 0xff, 0xff), false, "decode Metadata v9"},
		"length shorter than the body":    {change(good, 0, 0, 0, 0, byte(len(good)-4-5)), false, "decode Metadata v9"},
		"produce shorter than its fields": {change(produce, 0, 0, 0, 0, byte(len(produce)-4-5)), false, "parse Produce v9"},
		"produce with trailing bytes":     {append(change(produce, 3, byte(len(produce)-4+1)), 0), false, "1 bytes follow"},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := fakenode.New()
			node.AddTopic("t", 1)
			h := servertest.Start(t, server.Config{}, node)
			defer h.Stop()
			c := h.Client()
			c.Raw <- x.bytes
			if x.truncated {
				synctest.Wait()
				c.Close()
			} else {
				c.WantClosed()
			}
			synctest.Wait()
			h.WantLog("connection closed", "remote=pipe", x.words)
			other := h.Client()
			defer other.Close()
			kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](other, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))), storedAt(0))
			if t.Failed() {
				t.Log(name)
			}
		})
	}
}

func TestOrdinaryDisconnectsAreNotLogged(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Client().Close() // before any request
		kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(9))
		c.Close() // between two requests
		synctest.Wait()
		closing := h.Client()
		closing.Send(kafkatest.Metadata(9), kafkatest.Metadata(9)) // responses are never read
		closing.Close()
		synctest.Wait()
	})
}

// A client that closes only its sending side still gets its responses.
func TestHalfClosedConnectionGetsResponses(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	p.Hold()
	p.Arrived = make(chan *partition.Submission, 2)
	l := ostest.Listen(t)
	h := servertest.StartOn(t, server.Config{}, node, l)
	defer h.Stop()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := nc.Write(append(kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), 1), kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), 2)...)); err != nil {
		t.Fatal(err)
	}
	if err := nc.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	<-p.Arrived
	<-p.Arrived
	p.Finish(2)
	all, err := io.ReadAll(nc)
	if err != nil || len(all) == 0 || binary.BigEndian.Uint32(all[4:]) != 1 || binary.BigEndian.Uint32(all[len(all)/2+4:]) != 2 {
		t.Errorf("responses = %x, %v; want correlation IDs 1 and 2", all, err)
	}
	h.WantNoLog()
}

// A client that announces 100 MiB and sends little causes only a small allocation.
func TestOverstatedLengthAllocatesLittle(t *testing.T) {
	node := fakenode.New()
	h := servertest.Start(t, server.Config{QueuedRequestBytesMax: -1}, node)
	defer h.Stop()
	head := []byte{0x06, 0x3f, 0xff, 0xff, 0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 0}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	const n = 10
	for range n {
		nc := h.Listener.Dial()
		if _, err := nc.Write(head); err != nil {
			t.Fatal(err)
		}
		nc.Close()
	}
	h.Stop()
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / n; got > 2*server.FirstStep {
		t.Errorf("allocated %d bytes per connection, want at most 2*firstStep", got)
	}
	if lines := h.Log.Lines(); len(lines) != n || !strings.Contains(lines[0], "truncated request") {
		t.Errorf("log = %q, want one truncated request per connection", lines)
	}
	h.Done <- nil // for the deferred Stop
}

// Frames of every size arrive intact while buffers are reused.
func TestFramesOfEverySizeArriveIntact(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	_, c := servertest.Connect(t, server.Config{}, node)
	offset := 0
	for _, size := range []int{0, 1, 4000, 4090, 5000, 65_536, 1 << 20, 1<<20 + 1<<14, 1<<20 + 1<<14 + 1, 3 << 20, 9 << 20} {
		payload := bytes.Repeat([]byte{byte(size), byte(size >> 8), 'x'}, size/3+1)[:size]
		resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, string(payload))))
		kafkatest.WantProduced(t, resp, fmt.Sprintf("0:0@%d,0", offset))
		offset++
		p := node.At("t", 0)
		p.Mu.Lock()
		if got := p.Data[len(p.Data)-size:]; !bytes.Equal(got, payload) {
			t.Errorf("payload of %d bytes was corrupted", size)
		}
		p.Data, p.Batches = nil, nil
		p.Mu.Unlock()
	}
}

// Log lines about bad connections are rate-limited.
func TestBadConnectionLogIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{}, fakenode.New())
		defer h.Stop()
		for range 250 {
			c := h.Client()
			c.Raw <- []byte("GET / HTTP/1.1\r\n\r\n")
			c.WantClosed()
		}
		synctest.Wait()
		if n := len(h.Log.Lines()); n != 100 {
			t.Errorf("logged %d lines, want 100", n)
		}
		time.Sleep(loglimit.Interval)
		c := h.Client()
		c.Raw <- []byte("GET / HTTP/1.1\r\n\r\n")
		c.WantClosed()
		synctest.Wait()
		if all := h.Log.Lines(); len(all) != 101 || !strings.Contains(all[100], "suppressed=150") {
			t.Errorf("logged %d lines ending in %q, want 101 ending in suppressed=150", len(all), all[len(all)-1])
		}
	})
}

func TestMaxConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{MaxConnections: 2}, fakenode.New())
		defer h.Stop()
		a, b := h.Client(), h.Client()
		defer b.Close()
		kafkatest.Ask[*kmsg.MetadataResponse](a, kafkatest.Metadata(9))
		for range 5 {
			h.Client().WantClosed()
		}
		synctest.Wait()
		h.WantLog("max.connections", "suppressed=0")
		time.Sleep(loglimit.Interval)
		h.Client().WantClosed()
		synctest.Wait()
		h.WantLog("suppressed=4")
		a.Close()
		synctest.Wait()
		d := h.Client()
		defer d.Close()
		kafkatest.Ask[*kmsg.MetadataResponse](d, kafkatest.Metadata(9))
		h.WantNoLog()
	})
}

// Stopping lets in-flight requests finish, ends long polls, and reads no further requests.
func TestStopDrainsInFlightRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		p := node.At("t", 0)
		p.Hold()
		h := servertest.Start(t, server.Config{}, node)
		idle, producer, consumer := h.Client(), h.Client(), h.Client()
		defer idle.Close()
		defer producer.Close()
		defer consumer.Close()
		kafkatest.Ask[*kmsg.MetadataResponse](idle, kafkatest.Metadata(9))
		producer.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		fetch := kafkatest.Fetch(12, 9)
		fetch.MaxWaitMillis = 60_000
		consumer.Send(fetch)
		synctest.Wait()
		began := time.Now()
		h.Cancel()
		synctest.Wait()
		kafkatest.WantFetched(t, consumer.Receive(), noRecordsUpTo(9))
		consumer.WantClosed()
		idle.WantClosed()
		time.Sleep(3 * time.Second)
		p.Finish(2)
		kafkatest.WantProduced(t, producer.Receive(), storedAt(9))
		kafkatest.WantProduced(t, producer.Receive(), storedAt(10))
		producer.WantClosed()
		h.Stop()
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("stopped after %v, want 3s", took)
		}
		h.WantNoLog()
		if _, err := h.Listener.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept = %v, want a closed listener", err)
		}
	})
}

// A Metadata request that waits for auto-creation gets a response at shutdown, so that the client
// tries another node.
func TestStopEndsAutoCreation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		node.CreateGate = make(chan struct{})
		h := servertest.Start(t, server.Config{}, node)
		c := h.Client()
		defer c.Close()
		req := kafkatest.Metadata(9, "new")
		req.AllowAutoTopicCreation = true
		c.Send(req)
		synctest.Wait()
		began := time.Now()
		h.Cancel()
		if got := servertest.FormatMetadata(t, c.Receive().(*kmsg.MetadataResponse)); got != "new:5" || time.Since(began) != 0 {
			t.Errorf("response = %s after %v, want new:5 at once", got, time.Since(began))
		}
		h.Stop()
	})
}

// Connections that do not finish within StopTimeout are aborted.
func TestStopTimeoutAbortsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		node.At("t", 0).Hold()
		h := servertest.Start(t, server.Config{StopTimeout: 2 * time.Second}, node)
		producer, creator := h.Client(), h.Client()
		producer.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		node.CreateGate = make(chan struct{})
		creator.Send(kafkatest.CreateTopics(7, nil))
		synctest.Wait()
		began := time.Now()
		h.Cancel()
		producer.WantClosed()
		creator.Close()
		if err := <-h.Done; err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("Serve = %v after %v, want nil after 2s", err, time.Since(began))
		}
		node.At("t", 0).Finish(1) // a late result is harmless
		h.WantLog("connections=2 after=2s waiting_for_partition=0")
	})
}

// failingListener fails temporarily a few times, as if out of file descriptors, and then
// permanently.
type failingListener struct {
	*memnet.Listener
	fails int
}

func (l *failingListener) Accept() (net.Conn, error) {
	if l.fails--; l.fails >= 0 {
		return nil, errors.New("too many open files")
	}
	return nil, net.ErrClosed
}

func TestAcceptErrorsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := &servertest.LogRecorder{}
		s, err := server.New(server.Config{}, fakenode.New(), nil, nil, slog.New(lines), time.Now)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		err = s.Serve(t.Context(), &failingListener{Listener: memnet.NewListener(), fails: 10})
		if !errors.Is(err, net.ErrClosed) || len(lines.Lines()) != 10 || time.Since(began) < 3*time.Second {
			t.Errorf("Serve = %v after %v with log %q, want net.ErrClosed after at least 3s and 10 lines", err, time.Since(began), lines.Lines())
		}
	})
}

func TestInvalidConfigIsRejected(t *testing.T) {
	for _, bad := range []server.Config{{MaxConnections: -1}, {RequestBytesMax: 1<<30 + 1}, {FetchBytesMax: -5}, {NumPartitions: -1}} {
		if _, err := server.New(bad, fakenode.New(), nil, nil, slog.New(slog.DiscardHandler), time.Now); err == nil {
			t.Errorf("New(%+v) succeeded, want an error", bad)
		}
	}
}
