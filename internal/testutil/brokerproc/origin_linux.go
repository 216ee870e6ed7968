package brokerproc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

var errNoOwner = errors.New("connection is not owned by any of the processes")

// owner returns the index of the process that holds the remote end of a local IPv4 connection.
func owner(conn net.Conn, processes []int) (int, error) {
	inode, err := socketInode(conn.RemoteAddr().String(), conn.LocalAddr().String())
	if err != nil {
		return 0, err
	}
	link := "socket:[" + inode + "]"
	for i, pid := range processes {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		files, err := os.ReadDir(dir)
		if err != nil {
			continue // the process has exited
		}
		for _, f := range files {
			if name, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && name == link {
				return i, nil
			}
		}
	}
	return 0, errNoOwner
}

// socketTable shares reads of /proc/net/tcp. The table lists every socket of the machine, including
// thousands in TIME_WAIT during a test run. With one read per connection, a burst of connections
// takes longer than the nodes wait for a peer, and their retries prolong the burst.
type socketTable struct {
	mu      sync.Mutex
	started time.Time // when the read of rows started
	rows    []byte
}

var tcpSockets socketTable

// read returns the table from a read that started after the call. The caller must not modify it.
func (s *socketTable) read() ([]byte, error) {
	called := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started.After(called) {
		started := time.Now()
		rows, err := os.ReadFile("/proc/net/tcp")
		if err != nil {
			return nil, fmt.Errorf("find connection owner: %w", err)
		}
		s.started, s.rows = started, rows
	}
	return s.rows, nil
}

// socketInode looks up the socket with the given addresses in /proc/net/tcp.
func socketInode(local, remote string) (string, error) {
	table, err := tcpSockets.read()
	if err != nil {
		return "", err
	}
	want := [2]string{}
	for i, addr := range []string{local, remote} {
		if want[i], err = tableAddress(addr); err != nil {
			return "", err
		}
	}
	_, rest, _ := bytes.Cut(table, []byte(": "+want[0]+" "+want[1]+" "))
	row, _, _ := bytes.Cut(rest, []byte("\n"))
	const inodeField = 6 // counted from the field after the addresses
	if fields := strings.Fields(string(row)); len(fields) > inodeField {
		return fields[inodeField], nil
	}
	return "", errNoOwner
}

// tableAddress formats an IPv4 HOST:PORT as in /proc/net/tcp.
func tableAddress(addr string) (string, error) {
	a, err := netip.ParseAddrPort(addr)
	if err != nil || !a.Addr().Is4() {
		return "", fmt.Errorf("find connection owner: %q is not an IPv4 address and port", addr)
	}
	ip := a.Addr().As4()
	return fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(ip[:]), a.Port()), nil
}
