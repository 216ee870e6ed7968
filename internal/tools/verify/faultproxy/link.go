package faultproxy

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// lengthSize is the size in bytes of a frame's length field.
const lengthSize = 4

// link is a client connection and its connection to the broker. Each direction has its own
// goroutine and random generator, so its faults do not depend on the other's timing.
type link struct {
	proxy          *Proxy
	number         uint64
	holder         *Holder // nil unless the client dialed through one
	client, broker net.Conn
	once           sync.Once
	ended          chan struct{} // closed with the connections
}

func (l *link) run() {
	var relays sync.WaitGroup
	relays.Go(func() { l.relayRequests(l.rng(0)) })
	relays.Go(func() { l.relayResponses(l.rng(1)) })
	relays.Wait()
}

func (l *link) rng(direction uint64) *rand.Rand {
	return rand.New(rand.NewPCG(l.proxy.opt.Seed, l.number<<1|direction))
}

// closeBoth closes both connections. Data already written is still delivered.
func (l *link) closeBoth() {
	l.once.Do(func() {
		close(l.ended)
		_ = l.client.Close()
		_ = l.broker.Close()
	})
}

// abort closes both connections. A reset also discards undelivered data.
func (l *link) abort(reset bool) {
	if reset {
		for _, conn := range []net.Conn{l.client, l.broker} {
			if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
				conn = wrapper.NetConn()
			}
			if tcp, ok := conn.(*net.TCPConn); ok {
				_ = tcp.SetLinger(0)
			}
		}
	}
	l.closeBoth()
}

func (l *link) count(f Fault) { l.proxy.counts[f].Add(1) }

// draw picks at most one of the faults, according to their rates.
func (l *link) draw(rng *rand.Rand, among ...Fault) (Fault, bool) {
	if l.proxy.paused.Load() {
		return 0, false
	}
	roll := rng.Float64()
	for _, f := range among {
		if roll < l.proxy.opt.Rates[f] {
			return f, true
		}
		roll -= l.proxy.opt.Rates[f]
	}
	return 0, false
}

// relayRequests forwards from the client to the broker until either disconnects.
func (l *link) relayRequests(rng *rand.Rand) {
	defer l.closeBoth()
	for {
		frame, err := l.read(l.client, "client")
		if err != nil {
			return
		}
		if l.holder.hold(l, frame) {
			return
		}
		if _, hit := l.draw(rng, TruncateRequest); hit {
			l.truncate(rng, l.broker, frame, TruncateRequest)
			return
		}
		if l.proxy.opt.OnRequest != nil {
			l.proxy.opt.OnRequest(l.number, frame)
		}
		if err := l.deliver(rng, l.broker, frame, DelayRequest, FragmentRequest); err != nil {
			return
		}
	}
}

// relayResponses forwards from the broker to the client until either disconnects.
func (l *link) relayResponses(rng *rand.Rand) {
	defer l.closeBoth()
	for held := false; ; {
		frame, err := l.read(l.broker, "broker")
		if err != nil {
			return
		}
		if l.proxy.opt.Rewrite != nil {
			frame = l.proxy.opt.Rewrite(l.number, frame)
		}
		if l.proxy.opt.OnResponse != nil {
			l.proxy.opt.OnResponse(l.number, frame)
		}
		if l.proxy.opt.MustDrop != nil && l.proxy.opt.MustDrop(l.number, frame) {
			l.count(DropAndClose)
			return
		}
		if !held && l.proxy.opt.MustHang != nil && l.proxy.opt.MustHang(l.number, frame) {
			l.count(DropAndHang)
			held = true
		}
		if held {
			continue
		}
		switch f, hit := l.draw(rng, DropAndClose, DropAndHang, TruncateResponse); {
		case !hit:
			if err := l.deliver(rng, l.client, frame, DelayResponse, FragmentResponse); err != nil {
				return
			}
		case f == DropAndClose:
			l.count(f)
			l.abort(rng.IntN(2) == 0)
			return
		case f == DropAndHang:
			l.count(f)
			held = true
		case f == TruncateResponse:
			l.truncate(rng, l.client, frame, f)
			return
		}
	}
}

// read reads one frame, including its length field.
func (l *link) read(from net.Conn, name string) ([]byte, error) {
	var length [lengthSize]byte
	if _, err := io.ReadFull(from, length[:]); err != nil {
		return nil, err
	}
	size := int32(binary.BigEndian.Uint32(length[:]))
	if size < 0 || int(size) > l.proxy.opt.MaxFrameBytes {
		err := fmt.Errorf("connection %d: the %s sent a frame of length %d", l.number, name, size)
		l.proxy.fail(err)
		return nil, err
	}
	frame := make([]byte, lengthSize+int(size))
	copy(frame, length[:])
	_, err := io.ReadFull(from, frame[lengthSize:])
	return frame, err
}

// truncate writes a nonempty proper prefix of the frame and closes the link.
func (l *link) truncate(rng *rand.Rand, to net.Conn, frame []byte, f Fault) {
	size, reset := 1+rng.IntN(len(frame)-1), rng.IntN(2) == 0
	if _, err := to.Write(frame[:size]); err == nil {
		l.count(f)
	}
	l.abort(reset)
}

// deliver writes the frame, possibly delayed or fragmented.
func (l *link) deliver(rng *rand.Rand, to net.Conn, frame []byte, delay, piece Fault) error {
	_, late := l.draw(rng, delay)
	_, pieces := l.draw(rng, piece)
	if late {
		timer := time.NewTimer(time.Duration(1 + rng.Int64N(int64(l.proxy.opt.MaxDelay))))
		defer timer.Stop()
		select {
		case <-timer.C:
			l.count(delay)
		case <-l.ended:
			return net.ErrClosed
		}
	}
	if !pieces {
		_, err := to.Write(frame)
		return err
	}
	for at := 0; at < len(frame); {
		size := min(len(frame)-at, 1+rng.IntN(l.proxy.opt.MaxFragmentBytes))
		if _, err := to.Write(frame[at : at+size]); err != nil {
			return err
		}
		if at == 0 && size < len(frame) {
			l.count(piece)
		}
		at += size
	}
	return nil
}
