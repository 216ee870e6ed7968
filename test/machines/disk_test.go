//go:build soak && linux

package machines_test

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

const blockBytes = 4096

// The parts of the Network Block Device protocol that QEMU needs, with the old-style handshake.
const (
	nbdGreeting   = "NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53"
	nbdHasFlush   = 0b101
	nbdReplyMagic = 0x67446698

	nbdRead  = 0
	nbdWrite = 1
	nbdFlush = 3
)

type nbdRequest struct {
	Magic       uint32
	Flags, Type uint16
	Handle      uint64
	Offset      int64
	Length      uint32
}

// disk is a disk with a volatile write cache, which QEMU reaches at a Unix socket.
//
// An image file would keep every write that reached it, so the test would pass with a broker that
// writes directly and never flushes. This disk loses power when QEMU's connection ends, and with it
// every write since the last flush.
type disk struct {
	socket string
	// lostBlocks counts the writes that power cuts have undone.
	lostBlocks atomic.Int64

	// A block is in cached, or else in durable, or else in the read-only image.
	cached, durable map[int64][]byte
	image           *os.File
	size            int64
}

// newDisk serves a disk that starts with the content of an image file.
func newDisk(t *testing.T, image string) *disk {
	t.Helper()
	file, err := os.Open(image)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		t.Fatal(err)
	}

	d := &disk{
		socket:  filepath.Join(t.TempDir(), "disk"),
		cached:  map[int64][]byte{},
		durable: map[int64][]byte{},
		image:   file,
		size:    size,
	}
	serve(t, "unix", d.socket, func(conn net.Conn) {
		var networkError *net.OpError
		err := d.answer(conn)
		if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.As(err, &networkError) {
			t.Errorf("serve a disk: %v", err)
		}
		d.lostBlocks.Add(int64(len(d.cached)))
		clear(d.cached)
		_ = conn.Close()
	})
	return d
}

// serve passes each connection to handle, one at a time, until the test ends.
func serve(t *testing.T, network, address string, handle func(net.Conn)) {
	t.Helper()
	listener, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}

	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			handle(conn)
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
}

// answer responds to QEMU's requests until one fails or the connection ends.
func (d *disk) answer(conn net.Conn) error {
	greeting := binary.BigEndian.AppendUint64([]byte(nbdGreeting), uint64(d.size))
	greeting = binary.BigEndian.AppendUint32(greeting, nbdHasFlush)
	if _, err := conn.Write(append(greeting, make([]byte, 124)...)); err != nil {
		return err
	}

	for in := bufio.NewReader(conn); ; {
		var request nbdRequest
		if err := binary.Read(in, binary.BigEndian, &request); err != nil {
			return err
		}
		data, err := d.execute(request, in)
		if err != nil {
			return err
		}

		reply := binary.BigEndian.AppendUint32(nil, nbdReplyMagic)
		reply = binary.BigEndian.AppendUint32(reply, 0) // no error
		reply = binary.BigEndian.AppendUint64(reply, request.Handle)
		if _, err := conn.Write(append(reply, data...)); err != nil {
			return err
		}
	}
}

// execute carries out a request. It takes the data of a write from in, and returns that of a read.
func (d *disk) execute(request nbdRequest, in io.Reader) (data []byte, err error) {
	// QEMU itself reads only the first sector.
	if request.Offset%blockBytes != 0 || request.Type == nbdWrite && request.Length%blockBytes != 0 {
		return nil, errors.New("request is not aligned to blocks")
	}
	end := request.Offset + int64(request.Length)

	switch request.Type {
	case nbdRead:
		data = make([]byte, request.Length)
		if _, err := d.image.ReadAt(data, request.Offset); err != nil {
			return nil, err
		}
		for offset := request.Offset; offset < end; offset += blockBytes {
			copy(data[offset-request.Offset:], d.durable[offset])
			copy(data[offset-request.Offset:], d.cached[offset])
		}
	case nbdWrite:
		for offset := request.Offset; offset < end; offset += blockBytes {
			block := make([]byte, blockBytes)
			if _, err := io.ReadFull(in, block); err != nil {
				return nil, err
			}
			d.cached[offset] = block
		}
	case nbdFlush:
		maps.Copy(d.durable, d.cached)
		clear(d.cached)
	default:
		return nil, errors.New("request is no read, write or flush")
	}
	return data, nil
}
