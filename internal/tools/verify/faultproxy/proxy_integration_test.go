//go:build integration

package faultproxy

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"
)

// exchangeFrames sends frames one at a time over TCP, reconnecting as needed, and returns the
// proxy's counts.
func exchangeFrames(t *testing.T, seed uint64, frames int) (Counts, uint64) {
	t.Helper()
	p, err := Start(Options{Broker: echo(t), Seed: seed, Rates: mixed, MaxDelay: time.Microsecond})
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(seed, 99))
	var conn net.Conn
	for range frames {
		if conn == nil {
			if conn, err = net.Dial("tcp", p.Addr()); err != nil {
				t.Fatal(err)
			}
		}
		frame := framed(rng, 8+rng.IntN(100))
		got := make([]byte, len(frame))
		_, err := conn.Write(frame)
		if err == nil {
			_ = conn.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
			_, err = io.ReadFull(conn, got)
		}
		if err == nil && !bytes.Equal(got, frame) {
			t.Fatalf("seed %d: %x came back for %x", seed, got, frame)
		}
		if err != nil {
			_ = conn.Close()
			conn = nil
		}
	}
	if conn != nil {
		_ = conn.Close()
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	if err := p.Err(); err != nil {
		t.Error(err)
	}
	return p.Counts(), p.Connections()
}

// Every fault occurs on real connections at about its configured rate.
func TestEveryFaultHappens(t *testing.T) {
	const seed, frames = 7, 2000
	counts, connections := exchangeFrames(t, seed, frames)
	t.Logf("seed %d, %d frames over %d connections: %v", seed, frames, connections, counts)
	for f, rate := range mixed {
		want := rate * frames // slightly fewer: a truncated request has no response
		if got := float64(counts[f]); got < 0.5*want || got > 1.5*want {
			t.Errorf("%v: %v times, want about %v", Fault(f), got, want)
		}
	}
	if ends := counts[DropAndClose] + counts[DropAndHang] + counts[TruncateRequest] + counts[TruncateResponse]; connections < uint64(ends) {
		t.Errorf("%d connections, want at least one for each of %d closing faults", connections, ends)
	}
}
