//go:build integration

package brokerproc

import (
	"net"
	"testing"
)

func newPool(t *testing.T) *portPool {
	t.Helper()
	p := new(portPool)
	t.Cleanup(func() {
		for _, lock := range p.blocks {
			_ = lock.Close()
		}
	})
	return p
}

// Addresses differ even though nothing listens on them yet. Each pool stands for a process.
func TestFreeAddrsDifferAcrossPools(t *testing.T) {
	pools := []*portPool{newPool(t), newPool(t), newPool(t)}
	seen := make(map[string]bool)
	for i := range 1500 {
		addr, err := pools[i%len(pools)].freeAddr()
		if err != nil || seen[addr] {
			t.Fatalf("address %d = %q, %v, want a new one", i, addr, err)
		}
		seen[addr] = true
	}
}

func TestFreeAddrWrapsAroundAndSkipsPortsInUse(t *testing.T) {
	p := newPool(t)
	used, err := p.freeAddr()
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", used)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for range blocksPerProcess*blockPorts + 1 {
		if addr, err := p.freeAddr(); err != nil || addr == used {
			t.Fatalf("freeAddr() = %q, %v, want an address other than %s", addr, err, used)
		}
	}
	if len(p.blocks) != blocksPerProcess {
		t.Errorf("reserved %d blocks, want %d", len(p.blocks), blocksPerProcess)
	}
}
