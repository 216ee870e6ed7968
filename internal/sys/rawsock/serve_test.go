package rawsock

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// echo returns all that arrives on c, through the loop. It calls serving once it runs there.
func echo(loop *eventloop.Loop, c *Conn, serving func()) (err error) {
	c.BeforeWait = c.Leave
	c.Serve(loop, "echo", func() {
		serving()
		_, err = io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c})
	})
	return err
}

// The end of the stream often arrives together with the last bytes, and has no event of its own.
func TestServedConnectionsGetEveryByteAndTheEnd(t *testing.T) {
	loop := new(eventloop.Loop)
	var all sync.WaitGroup
	for _, size := range []int{0, 1, 1000, 32 << 10, passBytes, passBytes + 1, 16 << 20} {
		local, remote := tcpPair(t)
		sent := make([]byte, size)
		rand.NewChaCha8([32]byte{}).Read(sent)

		all.Go(func() {
			remote.Write(sent)
			remote.(*net.TCPConn).CloseWrite()
		})
		all.Go(func() {
			c := New(local)
			if err := errors.Join(echo(loop, c, func() {}), c.Close()); err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
		})
		all.Go(func() {
			if got, err := io.ReadAll(remote); err != nil || !bytes.Equal(got, sent) {
				t.Errorf("got %d of %d bytes back, %v", len(got), size, err)
			}
		})
	}
	all.Wait()
}

func TestServedReadEndsLikeAnyOther(t *testing.T) {
	for _, test := range []struct {
		cause func(local *Conn, remote net.Conn)
		want  error
	}{
		{func(local *Conn, _ net.Conn) { local.InterruptRead() }, os.ErrDeadlineExceeded},
		{func(local *Conn, _ net.Conn) { local.Close() }, net.ErrClosed},
		{func(_ *Conn, remote net.Conn) { remote.(*net.TCPConn).SetLinger(0); remote.Close() }, syscall.ECONNRESET},
	} {
		// The cause comes before Serve, races with it, or comes after it.
		for round := range 60 {
			local, remote := tcpPair(t)
			c, serving, ended := New(local), make(chan struct{}), make(chan error)
			if round == 0 {
				test.cause(c, remote)
			}
			go func() { ended <- echo(new(eventloop.Loop), c, func() { close(serving) }) }()
			if round == 1 {
				<-serving
			}
			if round > 0 {
				test.cause(c, remote)
			}

			if err := <-ended; !errors.Is(err, test.want) {
				t.Errorf("round %d: %v, want %v", round, err, test.want)
			}
			c.Close()
		}
	}
}

func TestPeerThatDoesNotReadStopsNoOtherAndCloseEndsItsWrite(t *testing.T) {
	loop := new(eventloop.Loop)
	local, _ := tcpPair(t)
	stuck, waits, ended := New(local), make(chan struct{}), make(chan error, 1)
	stuck.BeforeWait = sync.OnceFunc(func() { stuck.Leave(); close(waits) })
	go stuck.Serve(loop, "stuck", func() {
		var err error
		for chunk := make([]byte, 1<<20); err == nil; {
			_, err = stuck.Write(chunk)
		}
		ended <- err
	})
	<-waits

	local, remote := tcpPair(t)
	other := New(local)
	defer other.Close()
	go echo(loop, other, func() {})
	remote.Write([]byte{1})
	if _, err := remote.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	stuck.Close()
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Fatalf("Write = %v, want net.ErrClosed", err)
	}
}

func TestWritePiecesSendsMoreThanOneCallTakes(t *testing.T) {
	local, remote := tcpPair(t)
	var pieces net.Buffers
	for i := range 3 * maxVectors {
		pieces = append(pieces, bytes.Repeat([]byte{byte(i)}, i%5*i))
	}
	want := bytes.Join(pieces, nil)

	go func() {
		defer local.Close()
		if err := New(local).WritePieces(pieces); err != nil {
			t.Error(err)
		}
	}()
	if got, err := io.ReadAll(remote); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("read %d of %d bytes, %v", len(got), len(want), err)
	}
}
