//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// natsModule is installed on its own, so that it is no dependency of this module.
const natsModule = "github.com/nats-io/nats-server/v2@v2.15.3"

// natsVariants has JetStream's default, which acknowledges before it syncs, and the setting that is as
// durable as OnceMQ.
var natsVariants = []struct{ name, setting string }{
	{"NATS", ""},
	{"NATS with sync_interval=always", "sync_interval: always"},
}

// natsStream has the default window of OnceMQ, 24 hours. It starts empty, so NATS holds only the keys of
// its own rounds.
const natsStream = `{"name":"KEYED","subjects":["keyed"],"storage":"file","num_replicas":1,"duplicate_window":86400000000000}`

func buildNATS(ctx context.Context, dir string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", "install", natsModule)
	cmd.Env = append(os.Environ(), "GOBIN="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go install %s: %w\n%s", natsModule, err, out)
	}
	return filepath.Join(dir, "nats-server"), nil
}

// natsServer is a process with one stream, and a connection to it. The client speaks NATS's text
// protocol, and publishes asynchronously through a buffer as nats.go does.
type natsServer struct {
	cmd  *exec.Cmd
	conn net.Conn
	in   *bufio.Reader
	out  *bufio.Writer

	writeMu          sync.Mutex // guards out, since the receiver responds to pings
	payload, scratch []byte
	response         []byte
	next             uint64
}

func startNATS(ctx context.Context, binary, parent, setting string) (s *natsServer, err error) {
	dir, err := os.MkdirTemp(parent, "nats-")
	if err != nil {
		return nil, err
	}
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	path, logPath := filepath.Join(dir, "nats.conf"), filepath.Join(dir, "nats.log")
	// The client responds to pings only during its own rounds.
	conf := fmt.Sprintf("listen: %q\nping_interval: \"24h\"\nlog_file: %q\njetstream {\nstore_dir: %q\n%s\n}\n", addr, logPath, dir, setting)
	if err := os.WriteFile(path, []byte(conf), 0o600); err != nil {
		return nil, err
	}
	s = &natsServer{cmd: exec.CommandContext(ctx, binary, "-c", path), payload: newPayload()}
	s.cmd.Stderr = os.Stderr
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	if err := s.setUp(ctx, addr); err != nil {
		s.close()
		log, _ := os.ReadFile(logPath) // only adds to the error
		return nil, fmt.Errorf("%w\n%s", err, log)
	}
	return s, nil
}

// setUp connects, creates the stream, and checks that it detects a duplicate.
func (s *natsServer) setUp(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := await(ctx, "a connection", pollInterval, func() (bool, error) {
		s.conn, _ = net.Dial("tcp", addr) // fails until the server listens
		return s.conn != nil, nil
	})
	if err != nil {
		return err
	}
	if err := s.conn.SetDeadline(time.Now().Add(awaitTimeout)); err != nil {
		return err
	}
	s.in, s.out = bufio.NewReaderSize(s.conn, 64<<10), bufio.NewWriterSize(s.conn, 64<<10)
	fmt.Fprintf(s.out, "CONNECT {\"verbose\":false,\"protocol\":1,\"headers\":true,\"no_responders\":true}\r\nSUB _INBOX.* 1\r\n"+
		"PUB $JS.API.STREAM.CREATE.KEYED _INBOX.a %d\r\n%s\r\n", len(natsStream), natsStream)
	if err = s.out.Flush(); err == nil {
		_, err = s.receive()
	}
	for i := 0; i < 2 && err == nil; i++ {
		if err = s.write(s.message(0), true); err == nil {
			err = s.receiveAck(i == 1)
		}
	}
	return err
}

func (s *natsServer) close() {
	if s.conn != nil {
		_ = s.conn.Close()
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait() // reports the kill
}

// message returns a publication with key number n. It is valid until the next call.
func (s *natsServer) message(n uint64) []byte {
	const start, end = "NATS/1.0\r\nNats-Msg-Id: ", "\r\n\r\n"
	var space [64]byte
	key := appendKey(space[:0], n)
	headerBytes := int64(len(start) + len(key) + len(end))
	b := strconv.AppendInt(append(s.scratch[:0], "HPUB keyed _INBOX.a "...), headerBytes, 10)
	b = strconv.AppendInt(append(b, ' '), headerBytes+recordBytes, 10)
	b = append(append(append(b, "\r\n"+start...), key...), end...)
	s.scratch = append(append(b, s.payload...), "\r\n"...)
	return s.scratch
}

func (s *natsServer) write(b []byte, flush bool) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if _, err := s.out.Write(b); err != nil || !flush {
		return err
	}
	return s.out.Flush()
}

// receive returns the next response, which is valid until the next call. A response with an error, and
// one with headers, which carry a status such as "no responders", is an error.
func (s *natsServer) receive() ([]byte, error) {
	for {
		line, err := s.in.ReadSlice('\n')
		if err != nil {
			return nil, err
		}
		verb, rest, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		switch string(verb) {
		case "INFO":
		case "PING":
			if err := s.write([]byte("PONG\r\n"), true); err != nil {
				return nil, err
			}
		case "MSG", "HMSG":
			status := verb[0] == 'H'
			size, err := strconv.ParseUint(string(rest[bytes.LastIndexByte(rest, ' ')+1:]), 10, 20)
			if err != nil {
				return nil, err
			}
			s.response = slices.Grow(s.response[:0], int(size)+2)[:size+2]
			if _, err = io.ReadFull(s.in, s.response); err == nil && (status || bytes.Contains(s.response, []byte(`"error"`))) {
				err = fmt.Errorf("response %q", s.response)
			}
			return s.response, err
		default:
			return nil, fmt.Errorf("unexpected line %q", line)
		}
	}
}

func (s *natsServer) receiveAck(wantDuplicate bool) error {
	ack, err := s.receive()
	if err == nil && bytes.Contains(ack, []byte(`"duplicate"`)) != wantDuplicate {
		err = fmt.Errorf("acknowledgment %q; want a duplicate: %v", ack, wantDuplicate)
	}
	return err
}

// publish is a publisher.
func (s *natsServer) publish(ctx context.Context, deadline time.Time) (records int, err error) {
	if err := s.conn.SetDeadline(deadline.Add(awaitTimeout)); err != nil {
		return 0, err
	}
	pending, received := make(chan struct{}, publisherInFlight), make(chan error, 1)
	go func() {
		var err error
		for range pending {
			if err == nil {
				err = s.receiveAck(false)
			}
		}
		received <- err
	}()
	for ; time.Now().Before(deadline) && err == nil; records++ {
		pending <- struct{}{}
		s.next++
		err = cmp.Or(s.write(s.message(s.next), false), ctx.Err())
	}
	close(pending)
	if err = cmp.Or(err, s.write(nil, true)); err != nil {
		_ = s.conn.Close() // ends the receiver
	}
	return records, cmp.Or(err, <-received)
}
