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

// socketInode looks up the socket with the given addresses in /proc/net/tcp.
func socketInode(local, remote string) (string, error) {
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return "", fmt.Errorf("find connection owner: %w", err)
	}
	want := [2]string{}
	for i, addr := range []string{local, remote} {
		if want[i], err = tableAddress(addr); err != nil {
			return "", err
		}
	}
	const localField, remoteField, inodeField = 1, 2, 9
	for line := range bytes.Lines(table) {
		fields := strings.Fields(string(line))
		if len(fields) > inodeField && fields[localField] == want[0] && fields[remoteField] == want[1] {
			return fields[inodeField], nil
		}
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
