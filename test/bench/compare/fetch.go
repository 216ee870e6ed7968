//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The log has fetchBatches batches of one record, and each response has responseBatches of them.
const fetchBatches, responseBatches, fetchRecordBytes = 2048, 16, 64 << 10

// fetch compares the CPU time of serving recent batches with that of a thread that only calls
// sendfile. Both have the same client, which discards the responses.
func (s *session) fetch(ctx context.Context, v values) error {
	value := make([]byte, fetchRecordBytes)
	raw := rawclient.Plain(value).Bytes()
	duration := s.cfg.duration / 2
	return s.alternate(ctx, v,
		// Each run writes its log anew, because only recent batches are sent with sendfile.
		s.onNewNodes(ctx, oncemq, clusterOf(1), func(n *nodes) (sample, error) {
			log := &sender{partitions: 1, producers: 1, value: value}
			defer log.close()
			if err := log.open(ctx, n.endpoint(), "bench"); err != nil {
				return nil, err
			}
			if err := errors.Join(log.send(ctx, fetchBatches, responseBatches), n.endpoint().settle(ctx)); err != nil {
				return nil, err
			}
			var bytes int64
			used, err := n.endpoint().cpuDuring(func() (err error) {
				bytes, err = fetchFor(ctx, n.Addr(0), log.topic, len(raw), duration)
				return err
			})
			return fetchSample(bytes, used, duration), err
		}),
		contender{bareSendfile, func() (got sample, err error) {
			err = withScratchFile(s.dir, func(file *os.File) error {
				got, err = fetchFromFile(ctx, file, raw, duration)
				return err
			})
			return got, err
		}})
}

func fetchSample(bytes int64, cpu, duration time.Duration) sample {
	return sample{throughput: mebibytes(bytes) / duration.Seconds(), cpuPerGiB: cpu.Seconds() / (mebibytes(bytes) / 1024)}
}

// fetchFor reads the log over and over, and returns the bytes of the batches that it got.
func fetchFor(ctx context.Context, addr string, topic rawclient.Topic, batchBytes int, duration time.Duration) (bytes int64, err error) {
	want := responseBatches * batchBytes
	f, err := newFetcher(addr, topic, want+batchBytes, duration)
	if err != nil {
		return 0, err
	}
	defer f.Close()

	for from, started := 0, time.Now(); time.Since(started) < duration; from = (from + responseBatches) % fetchBatches {
		if err := errors.Join(ctx.Err(), f.fetch(from, readUncommitted, want, want)); err != nil {
			return 0, err
		}
		bytes += int64(want)
	}
	return bytes, nil
}

// fetcher reads a topic's first partition, and discards the responses.
type fetcher struct {
	net.Conn
	client *rawclient.Client
	topic  rawclient.Topic
	buf    []byte
}

// newFetcher connects to the leader, for a run of the given duration. The caller must close the fetcher.
func newFetcher(addr string, topic rawclient.Topic, responseBytesMax int, duration time.Duration) (*fetcher, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := conn.SetReadDeadline(time.Now().Add(duration + waitTimeout)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &fetcher{conn, rawclient.New(conn, rawclient.Options{Timeout: waitTimeout}), topic, make([]byte, responseBytesMax)}, nil
}

// fetch asks for maxBytes, and fails if the response has fewer than minBytes.
func (f *fetcher) fetch(offset int, isolation int8, minBytes, maxBytes int) error {
	req := rawclient.FetchRequest(rawclient.FetchVersion, f.topic, 0, batch.Offset(offset), 0)
	req.IsolationLevel, req.MaxBytes = isolation, int32(maxBytes)
	frame, _ := f.client.Frame(req)
	if err := f.client.SendRaw(frame); err != nil {
		return err
	}

	size, err := readFrame(f, f.buf)
	if err != nil {
		return fmt.Errorf("read fetch response: %w", err)
	}
	if size < minBytes {
		return fmt.Errorf("fetch response has %d bytes, want at least %d", size, minBytes)
	}
	return nil
}

// readFrame reads a frame into buf, without its length field, and returns its size.
func readFrame(r io.Reader, buf []byte) (int, error) {
	if _, err := io.ReadFull(r, buf[:4]); err != nil {
		return 0, err
	}
	size := int(binary.BigEndian.Uint32(buf))
	if size > len(buf) {
		return 0, fmt.Errorf("frame of %d bytes is larger than %d", size, len(buf))
	}
	return io.ReadFull(r, buf[:size])
}

// fetchFromFile fills file like the broker's log, and measures a thread that serves it.
func fetchFromFile(ctx context.Context, file *os.File, raw []byte, duration time.Duration) (sample, error) {
	response := make([]byte, 0, responseBatches*len(raw))
	for range responseBatches {
		response = append(response, raw...)
	}
	for i := range fetchBatches / responseBatches {
		if err := writeDurably(file, response, int64(i*len(response))); err != nil {
			return nil, err
		}
	}
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, err
	}
	var used time.Duration
	served := make(chan error, 1)
	go func() {
		var err error
		used, err = serveFile(listener, file, len(response))
		served <- err
	}()
	bytes, err := fetchFor(ctx, listener.Addr().String(), rawclient.Topic{Name: "bench"}, len(raw), duration)
	err = errors.Join(err, listener.Close(), <-served)
	return fetchSample(bytes, used, duration), err
}

// serveFile responds to each request of one connection with the next size bytes of file, using
// blocking system calls. It returns the CPU time of its thread.
func serveFile(listener *net.TCPListener, file *os.File, size int) (time.Duration, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	conn, err := listener.AcceptTCP()
	if err != nil {
		return 0, err
	}
	socket, err := conn.File()
	if err = errors.Join(err, conn.Close()); err != nil {
		return 0, err
	}
	defer func() { _ = socket.Close() }()
	out, in := int(socket.Fd()), int(file.Fd())
	before, err := threadCPU()
	if err = errors.Join(err, unix.SetNonblock(out, false)); err != nil {
		return 0, err
	}
	request, header := make([]byte, 1<<10), binary.BigEndian.AppendUint32(nil, uint32(size))
	for i := 0; ; i = (i + 1) % (fetchBatches / responseBatches) {
		if _, err := readFrame(socket, request); errors.Is(err, io.EOF) {
			after, err := threadCPU()
			return after - before, err
		} else if err != nil {
			return 0, err
		}
		if err := unix.Send(out, header, unix.MSG_MORE); err != nil {
			return 0, os.NewSyscallError("send", err)
		}
		for at, end := int64(i*size), int64((i+1)*size); at < end; {
			if _, err := unix.Sendfile(out, in, &at, int(end-at)); err != nil && !errors.Is(err, unix.EINTR) {
				return 0, os.NewSyscallError("sendfile", err)
			}
		}
	}
}

// threadCPU returns the CPU time that the calling thread has used.
func threadCPU() (time.Duration, error) {
	var used unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &used)
	return time.Duration(used.Nano()), os.NewSyscallError("clock_gettime", err)
}
