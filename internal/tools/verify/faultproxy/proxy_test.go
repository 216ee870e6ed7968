package faultproxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// framed returns a frame with a body of n random bytes.
func framed(rng *rand.Rand, n int) []byte {
	frame := binary.BigEndian.AppendUint32(nil, uint32(n))
	for range n {
		frame = append(frame, byte(rng.Uint32()))
	}
	return frame
}

// startPiped runs a proxy between two pipes, on which each write is a separate read, and returns
// their far ends. Use it in a synctest bubble.
func startPiped(t *testing.T, opt Options) (p *Proxy, client, broker net.Conn) {
	t.Helper()
	p, err := New(opt)
	if err != nil {
		t.Fatal(err)
	}
	client, proxyClient := net.Pipe()
	broker, proxyBroker := net.Pipe()
	go p.serve(proxyClient, proxyBroker, nil)
	t.Cleanup(func() { _ = client.Close(); _ = broker.Close() })
	return p, client, broker
}

// send writes in the background and ignores errors, since the proxy may close the connection.
func send(to net.Conn, frames ...[]byte) {
	go func() {
		for _, frame := range frames {
			_, _ = to.Write(frame)
		}
	}()
}

// reads returns one element per read until the connection closes or is silent for a minute of
// virtual time.
func reads(from net.Conn) (pieces [][]byte, silent bool) {
	for {
		buf := make([]byte, 64<<10)
		_ = from.SetReadDeadline(time.Now().Add(time.Minute))
		n, err := from.Read(buf)
		if n > 0 {
			pieces = append(pieces, buf[:n])
		}
		if err != nil {
			return pieces, errors.Is(err, os.ErrDeadlineExceeded)
		}
	}
}

// These say what follows the expected bytes.
const thenSilence, thenClose = true, false

// expect requires exactly these bytes, followed by silence or a close.
func expect(t *testing.T, what string, from net.Conn, want []byte, silent bool) [][]byte {
	t.Helper()
	pieces, gotSilent := reads(from)
	if got := bytes.Join(pieces, nil); !bytes.Equal(got, want) {
		t.Errorf("%s: %d bytes arrived, want %d: %x, want %x", what, len(got), len(want), got, want)
	}
	if gotSilent != silent {
		t.Errorf("%s: still open = %v, want %v", what, gotSilent, silent)
	}
	return pieces
}

func only(f Fault, n int64) (c Counts) {
	c[f] = n
	return c
}

func always(f Fault) (r Rates) {
	r[f] = 1
	return r
}

func wantCounts(t *testing.T, p *Proxy, want Counts) {
	t.Helper()
	if got := p.Counts(); got != want {
		t.Errorf("counted %v, want %v", got, want)
	}
	if err := p.Err(); err != nil {
		t.Error(err)
	}
}

func TestWithoutFaultsRelaysUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		p, client, broker := startPiped(t, Options{})
		var requests, responses []byte
		for n := range 200 {
			request, response := framed(rng, n), framed(rng, n*n)
			requests, responses = append(requests, request...), append(responses, response...)
		}
		start := time.Now()
		send(client, requests) // in one write: the proxy must find the frames itself
		send(broker, responses)
		done := make(chan struct{})
		go func() { expect(t, "requests", broker, requests, thenSilence); close(done) }()
		expect(t, "responses", client, responses, thenSilence)
		<-done
		if took := time.Since(start); took != time.Minute { // the silence in reads
			t.Errorf("took %v", took)
		}
		wantCounts(t, p, Counts{})
		_ = client.Close()
		expect(t, "after the client disconnected", broker, nil, thenClose)
	})
}

func TestDropAndCloseLosesResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		p, client, broker := startPiped(t, Options{Rates: always(DropAndClose)})
		request, response := framed(rng, 30), framed(rng, 40)
		send(client, request)
		if got := make([]byte, len(request)); !arrives(broker, got) || !bytes.Equal(got, request) {
			t.Error("the request did not arrive")
		}
		send(broker, response)
		expect(t, "responses", client, nil, thenClose)
		expect(t, "requests", broker, nil, thenClose)
		wantCounts(t, p, only(DropAndClose, 1))
	})
}

func TestMustHangLosesAllLaterResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		before, lost, after, request := framed(rng, 10), framed(rng, 20), framed(rng, 30), framed(rng, 40)
		p, client, broker := startPiped(t, Options{MustHang: func(_ uint64, frame []byte) bool { return bytes.Equal(frame, lost) }})
		p.PauseFaults(true)

		send(broker, before, lost, after, lost)
		expect(t, "responses", client, before, thenSilence)
		send(client, request)
		expect(t, "requests", broker, request, thenSilence)
		wantCounts(t, p, only(DropAndHang, 1))
	})
}

func TestRewriteReplacesResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		request, response, replacement := framed(rng, 10), framed(rng, 20), framed(rng, 30)
		_, client, broker := startPiped(t, Options{Rewrite: func(uint64, []byte) []byte { return replacement }})

		send(client, request)
		expect(t, "requests", broker, request, thenSilence)
		send(broker, response)
		expect(t, "responses", client, replacement, thenSilence)
	})
}

func TestPauseFaultsSuspendsInjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		response := framed(rand.New(rand.NewPCG(1, 1)), 50)
		p, client, broker := startPiped(t, Options{Rates: always(DropAndClose)})
		p.PauseFaults(true)
		send(broker, response)
		expect(t, "response while faults are paused", client, response, thenSilence)
		p.PauseFaults(false)
		send(broker, response)
		expect(t, "response after faults resume", client, nil, thenClose)
		wantCounts(t, p, only(DropAndClose, 1))
	})
}

func arrives(from net.Conn, b []byte) bool {
	_, err := io.ReadFull(from, b)
	return err == nil
}

func TestDropAndHangKeepsRelayingRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		calls := 0
		p, client, broker := startPiped(t, Options{Rates: always(DropAndHang), OnResponse: func(uint64, []byte) { calls++ }})
		send(broker, framed(rng, 40), framed(rng, 50), framed(rng, 60))
		expect(t, "responses", client, nil, thenSilence)
		request := framed(rng, 30)
		send(client, request)
		expect(t, "requests", broker, request, thenSilence)
		wantCounts(t, p, only(DropAndHang, 1))
		synctest.Wait()
		if calls != 3 {
			t.Errorf("OnResponse called %d times, want 3", calls)
		}
		_ = client.Close()
		expect(t, "after the client disconnected", broker, nil, thenClose)
	})
}

// Across seeds, frames are truncated at every position, including inside the length field, but
// never at 0 or at the end.
func TestTruncationHitsEveryInnerByte(t *testing.T) {
	for _, f := range []Fault{TruncateRequest, TruncateResponse} {
		t.Run(f.String(), func(t *testing.T) {
			const size = 16
			met := make(map[int]int)
			for seed := range uint64(400) {
				synctest.Test(t, func(t *testing.T) {
					p, client, broker := startPiped(t, Options{Rates: always(f), Seed: seed,
						OnRequest: func(uint64, []byte) { t.Error("OnRequest called for a truncated request") }})
					from, to := client, broker
					if f == TruncateResponse {
						from, to = broker, client
					}
					frame := framed(rand.New(rand.NewPCG(seed, 1)), size-lengthSize)
					send(from, frame)
					pieces, silent := reads(to)
					got := bytes.Join(pieces, nil)
					if silent || !bytes.HasPrefix(frame, got) {
						t.Errorf("seed %d: %x arrived of %x, silent %v", seed, got, frame, silent)
					}
					met[len(got)]++
					expect(t, "backward", from, nil, thenClose)
					wantCounts(t, p, only(f, 1))
				})
			}
			for n := range size + 1 {
				if inside := n > 0 && n < size; inside != (met[n] > 0) {
					t.Errorf("%d truncations after byte %d of %d", met[n], n, size)
				}
			}
		})
	}
}

func TestDelays(t *testing.T) {
	for _, f := range []Fault{DelayRequest, DelayResponse} {
		t.Run(f.String(), func(t *testing.T) {
			const frames, delayMax = 50, time.Second
			synctest.Test(t, func(t *testing.T) {
				p, client, broker := startPiped(t, Options{Rates: always(f), MaxDelay: delayMax})
				from, to := client, broker
				if f == DelayResponse {
					from, to = broker, client
				}
				rng := rand.New(rand.NewPCG(1, 1))
				var sum time.Duration
				for range frames {
					frame, start := framed(rng, 100), time.Now()
					send(from, frame)
					if got := make([]byte, len(frame)); !arrives(to, got) || !bytes.Equal(got, frame) {
						t.Fatal("a frame did not arrive")
					}
					took := time.Since(start)
					if took < 1 || took > delayMax {
						t.Errorf("delayed by %v", took)
					}
					sum += took
				}
				if mean := sum / frames; mean < delayMax/4 || mean > 3*delayMax/4 {
					t.Errorf("delayed by %v on average", mean)
				}
				wantCounts(t, p, only(f, frames))
			})
		})
	}
}

func TestDisconnectEndsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, client, broker := startPiped(t, Options{Rates: always(DelayResponse), MaxDelay: 1000 * time.Hour})
		start := time.Now()
		send(broker, framed(rand.New(rand.NewPCG(1, 1)), 100))
		synctest.Wait()
		_ = client.Close()
		expect(t, "requests", broker, nil, thenClose)
		if time.Since(start) != 0 {
			t.Errorf("took %v", time.Since(start))
		}
		wantCounts(t, p, Counts{})
	})
}

func TestFragmentsRespectSizeLimit(t *testing.T) {
	for _, f := range []Fault{FragmentRequest, FragmentResponse} {
		t.Run(f.String(), func(t *testing.T) {
			const pieceMax = 7
			synctest.Test(t, func(t *testing.T) {
				p, client, broker := startPiped(t, Options{Rates: always(f), MaxFragmentBytes: pieceMax})
				from, to := client, broker
				if f == FragmentResponse {
					from, to = broker, client
				}
				frame := framed(rand.New(rand.NewPCG(1, 1)), 1000)
				send(from, frame)
				sizes := make(map[int]int)
				for _, piece := range expect(t, "pieces", to, frame, thenSilence) {
					sizes[len(piece)]++
				}
				for n := range 2 * pieceMax {
					if allowed := n > 0 && n <= pieceMax; allowed != (sizes[n] > 0) {
						t.Errorf("%d fragments of %d bytes", sizes[n], n)
					}
				}
				wantCounts(t, p, only(f, 1))
			})
		})
	}
}

// An invalid length closes the connection before any allocation and is reported by Err.
func TestInvalidFrameLengthIsReported(t *testing.T) {
	for _, size := range []int32{-1, math.MinInt32, 101, math.MaxInt32} {
		for _, fromClient := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				p, client, broker := startPiped(t, Options{MaxFrameBytes: 100})
				from, to, name := client, broker, "client"
				if !fromClient {
					from, to, name = broker, client, "broker"
				}
				send(from, binary.BigEndian.AppendUint32(nil, uint32(size)))
				expect(t, "frame", to, nil, thenClose)
				if err := p.Err(); err == nil || !strings.Contains(err.Error(), "the "+name+" sent a frame of length") {
					t.Errorf("size %d: %v", size, err)
				}
			})
		}
	}
}

func TestInvalidRatesAreRejected(t *testing.T) {
	for _, rates := range []Rates{
		{TruncateRequest: -0.1}, {DelayResponse: 1.1}, {FragmentResponse: math.NaN()}, {DropAndClose: 0.5, TruncateResponse: 0.6},
	} {
		if _, err := Start(Options{Rates: rates}); err == nil {
			t.Errorf("Start with rates %v succeeded, want an error", rates)
		}
	}
}

// echo starts a server that responds to every frame with the same frame.
func echo(t *testing.T) (addr string) {
	t.Helper()
	l := ostest.Listen(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = conn.Close() }()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	t.Cleanup(func() {
		_ = l.Close()
		<-done
	})
	return l.Addr().String()
}

// mixed has every fault, at rates typical of a chaos test.
var mixed = Rates{DropAndClose: 0.02, DropAndHang: 0.01, TruncateRequest: 0.02, TruncateResponse: 0.02,
	DelayRequest: 0.05, DelayResponse: 0.05, FragmentRequest: 0.1, FragmentResponse: 0.1}

func TestSeedDeterminesFaults(t *testing.T) {
	draws := func(seed uint64) (all []Fault) {
		l := &link{proxy: &Proxy{opt: Options{Seed: seed, Rates: mixed}}, number: 3}
		rng := l.rng(1)
		for range 500 {
			if f, hit := l.draw(rng, DropAndClose, DropAndHang, TruncateResponse); hit {
				all = append(all, f)
			}
		}
		return all
	}
	one, again, other := draws(1), draws(1), draws(2)
	if len(one) == 0 || !slices.Equal(one, again) || slices.Equal(one, other) {
		t.Errorf("seed 1 draws %v and %v, seed 2 %v", one, again, other)
	}
}

func TestUnreachableBrokerIsReported(t *testing.T) {
	l := ostest.Listen(t)
	_ = l.Close()
	p, err := Start(Options{Broker: l.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "responses", conn, nil, thenClose)
	_ = conn.Close()
	if err := p.Err(); err == nil || !strings.Contains(err.Error(), "connect to the broker") {
		t.Errorf("error %v", err)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

// Close ends hung and idle connections.
func TestCloseEndsHungConnections(t *testing.T) {
	p, err := Start(Options{Broker: echo(t), Rates: always(DropAndHang)})
	if err != nil {
		t.Fatal(err)
	}
	var conns []net.Conn
	for range 5 {
		conn, err := net.Dial("tcp", p.Addr())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(framed(rand.New(rand.NewPCG(1, 1)), 10)); err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	for _, conn := range conns {
		expect(t, "responses", conn, nil, thenClose)
		_ = conn.Close()
	}
	if err := p.Err(); err != nil {
		t.Error(err)
	}
}
