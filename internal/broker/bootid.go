package broker

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// BootID names the machine's present run: it changes when the machine restarts, and with it what a crash may have
// done to the files.
func BootID() (id [16]byte, err error) {
	text, err := readBootID()
	if err != nil {
		return id, err
	}
	digits, err := hex.DecodeString(strings.ReplaceAll(strings.TrimSpace(text), "-", ""))
	if err != nil || len(digits) != len(id) {
		return id, fmt.Errorf("read boot id: %q is no UUID", text)
	}
	return [16]byte(digits), nil
}
