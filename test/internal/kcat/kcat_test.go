//go:build integration

package kcat

import (
	"hash/crc32"
	"slices"
	"testing"
)

func TestKeys(t *testing.T) {
	for p, key := range Keys(7) {
		if crc32.ChecksumIEEE([]byte(key))%7 != uint32(p) {
			t.Errorf("key %q does not map to partition %d", key, p)
		}
	}
}

func TestParseDelivery(t *testing.T) {
	if p, o, err := ParseDelivery("% Message delivered to partition 3 (offset 41)"); p != 3 || o != 41 || err != nil {
		t.Errorf("ParseDelivery = %d, %d, %v, want 3, 41, nil", p, o, err)
	}
	if _, _, err := ParseDelivery("% Message delivered to partition three"); err == nil {
		t.Error("ParseDelivery accepted a line without a partition")
	}
}

func TestArgs(t *testing.T) {
	args := Args(Options{Brokers: "a:1,b:2", Topic: "t", RequestTimeout: 2_000_000_000})
	for _, want := range []string{"a:1,b:2", "t", "enable.idempotence=true", "request.timeout.ms=2000"} {
		if !slices.Contains(args, want) {
			t.Errorf("%q is missing from %v", want, args)
		}
	}
}
