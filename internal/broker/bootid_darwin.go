package broker

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func readBootID() (string, error) {
	text, err := unix.Sysctl("kern.bootsessionuuid")
	if err != nil {
		return "", fmt.Errorf("read boot id: %w", err)
	}
	return text, nil
}
