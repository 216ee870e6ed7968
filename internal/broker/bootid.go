package broker

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// BootID returns an ID that changes when the machine reboots. Recovery uses it to distinguish a
// process crash from a machine crash, which can also lose writes that were not fsynced.
func BootID() (id [16]byte, err error) {
	text, err := readBootID()
	if err != nil {
		return id, err
	}
	digits, err := hex.DecodeString(strings.ReplaceAll(strings.TrimSpace(text), "-", ""))
	if err != nil || len(digits) != len(id) {
		return id, fmt.Errorf("read boot id: %q is not a UUID", text)
	}
	return [16]byte(digits), nil
}
