//go:build linux

package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// A leader sends each frame to its followers before it writes the frame itself. The message has a
// length field, the number of the frame's last batch, and the batches. A follower responds with
// that number once it has written them.
const numberBytes = 8

// followers is a leader's side of the replication. With up to two followers, the leader and any one
// of them are a majority. Nothing recovers from a failure.
type followers struct {
	conns []net.Conn

	mu      sync.Mutex
	changed sync.Cond
	durable int64 // batches that at least one follower has written
	err     error
}

// dialFollowers connects to the followers at addrs. The caller must call close.
func dialFollowers(addrs []string) (*followers, error) {
	f := new(followers)
	f.changed.L = &f.mu
	for _, addr := range addrs {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.conns = append(f.conns, conn)
		go f.receive(conn)
	}
	return f, nil
}

func (f *followers) close() (err error) {
	for _, conn := range f.conns {
		err = errors.Join(err, conn.Close())
	}
	return err
}

// send sends a frame whose last batch has the given number. It is for one caller at a time.
func (f *followers) send(frame []byte, number int64) error {
	var header [4 + numberBytes]byte
	binary.BigEndian.PutUint32(header[:], uint32(numberBytes+len(frame)))
	binary.BigEndian.PutUint64(header[4:], uint64(number))
	for _, conn := range f.conns {
		if _, err := (&net.Buffers{header[:], frame}).WriteTo(conn); err != nil {
			return fmt.Errorf("send a frame to a follower: %w", err)
		}
	}
	return nil
}

// receive notes a follower's responses until its connection ends.
func (f *followers) receive(conn net.Conn) {
	in, number := bufio.NewReader(rawsock.NewReader(conn)), make([]byte, numberBytes)
	for err := error(nil); err == nil; {
		_, err = io.ReadFull(in, number)

		f.mu.Lock()
		if err != nil {
			f.err = fmt.Errorf("read a follower's response: %w", err)
		} else {
			f.durable = max(f.durable, int64(binary.BigEndian.Uint64(number)))
		}
		f.changed.Broadcast()
		f.mu.Unlock()
	}
}

// await returns when a follower has written the batches up to the given number, or at once if there
// are no followers.
func (f *followers) await(number int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.conns) > 0 && f.durable < number && f.err == nil {
		f.changed.Wait()
	}
	return f.err
}

// follow writes all frames that have arrived from a leader at once, and then responds. It returns
// nil when the leader disconnects.
func (s *server) follow(conn net.Conn) error {
	in, out := bufio.NewReaderSize(rawsock.NewReader(conn), 64<<10), rawsock.NewWriter(conn)
	var message []byte
	var last int64  // the number of the latest message in the log
	var waiting int // bytes that are not written yet
	for {
		var err error
		if message, err = readFrame(in, message); disconnected(err) {
			return nil
		} else if err != nil {
			return err
		}
		if len(message) < numberBytes {
			return fmt.Errorf("message of %d bytes lacks a batch number", len(message))
		}

		// The leader waits for only one follower, so the other can be more than a frame behind.
		if waiting+len(message) > frameBytes {
			if err := s.log.commit(last); err != nil {
				return err
			}
			waiting = 0
		}
		if last, err = s.log.add(message[numberBytes:]); err != nil {
			return err
		}
		waiting += len(message)
		if in.Buffered() > 0 {
			continue
		}

		if err := s.log.commit(last); err != nil {
			return err
		}
		waiting = 0
		if _, err := out.Write(message[:numberBytes]); err != nil && !disconnected(err) {
			return err
		}
	}
}
