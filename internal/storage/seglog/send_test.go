package seglog

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The positions in a batch header at which its CRC and its last offset delta start.
const atBatchCRC, atLastOffsetDelta = 17, 23

func maySend(ranges []Range) bool {
	return !slices.ContainsFunc(ranges, func(r Range) bool { return !r.MaySend() })
}

func locateAll(t *testing.T, l *Log) []Range {
	t.Helper()
	ranges, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
	must(t, err)
	return ranges
}

// sendable reports whether a fetch of fresh batches would return all of the ranges.
func sendable(ranges []Range) bool {
	if !maySend(ranges) {
		return false
	}
	_, err := readChunks(ranges)
	return err == nil
}

// flip inverts some bits of one byte of entry i. A second call restores it.
func (c *logCopy) flip(i raftid.Index, at int, bits byte) {
	c.t.Helper()
	s, r, err := c.view().find(i)
	must(c.t, err)
	position := int64(r.position) + int64(at)

	var b [1]byte
	must(c.t, readFull(s.file, b[:], position))
	b[0] ^= bits
	_, err = s.file.WriteAt(b[:], position)
	must(c.t, err)
}

// No bit of a header that determines a record's offset, or that the CRC does not cover, reaches a
// consumer. The read that replaces the send marks the segment, even if it returns earlier batches.
func TestCorruptHeaderOfAnyBatchIsNotSent(t *testing.T) {
	sized := func(sizes ...int) (entries []Entry) {
		gen := newEntryGen(1)
		for i, size := range sizes {
			entries = append(entries, gen.batch(1+i%3, size))
		}
		return entries
	}

	for name, entries := range map[string][]Entry{
		"small":  sized(3, 3, 67, 3), // one flipped bit can make a length end at another header
		"large":  sized(closeHeadersBytes, closeHeadersBytes, closeHeadersBytes),
		"mixed":  sized(10, closeHeadersBytes, 10, 10),
		"framed": newEntryGen(1).shared(4, 3, 1),
	} {
		for _, perSegment := range []int{100, 3} {
			c := newCopy(t, entries, perSegment)
			ranges := locateAll(t, c.Log)

			for n, e := range entries {
				for bit := 0; e.Kind == KindBatch && bit < 8*(atLastOffsetDelta+4); bit++ {
					at := bit / 8
					if at >= atBatchCRC && at < atLastOffsetDelta {
						continue // the CRC and the attributes, which the consumer checks
					}
					where := fmt.Sprintf("%s, %d entries per segment: entry %d, header bit %d", name, perSegment, n, bit)

					c.flip(2+raftid.Index(n), at, 1<<(bit%8))
					if sendable(ranges) {
						t.Fatalf("%s: the corrupt batch is sent", where)
					}
					if _, _ = c.Read(nil, ranges); !c.Corrupt() {
						t.Fatalf("%s: Read has not marked the segment", where)
					}

					c.flip(2+raftid.Index(n), at, 1<<(bit%8))
					if c.VerifyCorrupt(t.Context()); !sendable(ranges) {
						t.Fatalf("%s: the restored segment is not sent", where)
					}
				}
			}
		}
	}
}

// With these sizes, a header crosses the end of the first read window at each of its bytes.
func TestHeadersAreCheckedAcrossReadWindows(t *testing.T) {
	const size = 8 << 10
	for shift := range batch.HeaderSize + 2 {
		gen := newEntryGen(2)
		entries := []Entry{gen.batch(1, 1), gen.batch(1, size-batch.HeaderSize-shift)}
		for range headerWindowBytes/size + 1 {
			entries = append(entries, gen.batch(1, size-batch.HeaderSize))
		}
		c := newCopy(t, entries, 100)
		ranges := locateAll(t, c.Log)

		if !maySend(ranges) {
			t.Fatalf("shift %d: intact batches may not be sent", shift)
		}
		for n := range entries {
			if c.flip(2+raftid.Index(n), 7, 1); maySend(ranges) {
				t.Fatalf("shift %d: entry %d may be sent with a wrong base offset", shift, n)
			}
			c.flip(2+raftid.Index(n), 7, 1)
		}
	}
}

// A corrupt record has a valid header, so only the mark keeps it from being sent.
func TestMarkedSegmentIsNotSent(t *testing.T) {
	for name, find := range map[string]func(*Log, []Range){
		"read behind valid batches": func(l *Log, ranges []Range) { _, _ = l.Read(nil, ranges) },
		"read of the entry":         func(l *Log, _ []Range) { _, _ = l.Entry(3) },
		"scrub":                     func(l *Log, _ []Range) { _ = l.Scrub(2, func(int) error { return nil }) },
	} {
		c := newCopy(t, newEntryGen(3).shared(6, 100, 0), 3)
		ranges := locateAll(t, c.Log) // as for a response that is already being sent
		c.flip(3, batch.HeaderSize, 1)
		find(c.Log, ranges)

		_, readErr := readChunks(ranges[:1])
		_, sendErr := ranges[0].Send(^uintptr(0), 0)
		if ranges[0].MaySend() || !errors.Is(readErr, errMarkedCorrupt) || !errors.Is(sendErr, errMarkedCorrupt) {
			t.Errorf("after a %s: MaySend = %t, ReadChunk = %v and Send = %v; want the mark to stop each",
				name, ranges[0].MaySend(), readErr, sendErr)
		}
		if !sendable(ranges[1:]) {
			t.Errorf("after a %s: the intact segment is not sent", name)
		}
	}
}

// BenchmarkHeaderCheck sends fetches of 1 MiB to a socket. It reports the sender's CPU time with a
// check of all headers, and with one of all checksums, as multiples of that without a check.
func BenchmarkHeaderCheck(b *testing.B) {
	for _, size := range []int{170, 16 << 10, 1 << 20} {
		b.Run(fmt.Sprintf("batch=%d", size), func(b *testing.B) {
			l := create(b, Config{FS: vfs.OS(), Dir: b.TempDir(), Identity: testIdentity})
			for part := range slices.Chunk(newEntryGen(1).shared(16<<20/size, size-batch.HeaderSize, 0), 500) {
				must(b, l.Append(part))
			}
			socket := drainedTCPSocket(b)
			buffer := make([]byte, 1<<20)

			unchecked := func(r Range) {
				for sent := 0; sent < r.Length; {
					n, err := r.Send(socket.Fd(), sent)
					must(b, err)
					sent += n
				}
			}
			headers := func(r Range) {
				if !r.MaySend() {
					b.Fatal("intact batches may not be sent")
				}
				unchecked(r)
			}
			checksums := func(r Range) {
				read, err := l.Read(buffer[:0], []Range{r})
				_, writeErr := socket.Write(read)
				must(b, errors.Join(err, writeErr))
			}

			var nanos [3]float64
			for b.Loop() {
				for i, send := range []func(Range){unchecked, headers, checksums} {
					nanos[i] += cpuNanosToSend(b, l, send)
				}
			}
			b.ReportMetric(nanos[1]/nanos[0], "headers")
			b.ReportMetric(nanos[2]/nanos[0], "checksums")
			must(b, l.Close())
		})
	}
}

// drainedTCPSocket is drainedSocket for TCP, on which a send costs what it does for a consumer.
func drainedTCPSocket(b *testing.B) *os.File {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(b, err)
	conn, err := net.Dial("tcp", listener.Addr().String())
	must(b, err)
	peer, err := listener.Accept()
	must(b, err)
	socket, err := conn.(*net.TCPConn).File()
	must(b, err)
	must(b, errors.Join(unix.SetNonblock(int(socket.Fd()), false), conn.Close(), listener.Close()))
	b.Cleanup(func() { must(b, socket.Close()) })

	go func() {
		defer peer.Close()
		_, _ = io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{peer}, make([]byte, 1<<20))
	}()
	return socket
}

// cpuNanosToSend returns the CPU time that this thread takes to locate and send a whole log.
func cpuNanosToSend(b *testing.B, l *Log, send func(Range)) float64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	var start, end unix.Timespec
	must(b, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &start))
	for from := batch.Offset(0); from < l.NextOffset(); {
		ranges, err := l.Locate(from, l.NextOffset(), 1<<20, true, nil)
		must(b, err)
		send(ranges[0])
		from = ranges[0].next
	}
	must(b, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &end))
	return float64(end.Nano() - start.Nano())
}
