package broker

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// SplitList splits a comma-separated list of addresses. The result has at least one element.
func SplitList(list string) []string {
	addresses := strings.Split(list, ",")
	for i, address := range addresses {
		addresses[i] = strings.TrimSpace(address)
	}
	return addresses
}

// MainAddress returns the address that stands for a list in logs and defaults: the last one, as
// for a flag that takes one value.
func MainAddress(list string) string {
	addresses := SplitList(list)
	return addresses[len(addresses)-1]
}

// SplitAddress parses HOST:PORT. The host may be empty and the port may be 0.
func SplitAddress(address string) (host string, port int32, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not HOST:PORT", address)
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("%q has an invalid port: must be from 0 to 65535", address)
	}
	return host, int32(n), nil
}

// CheckAddresses checks the syntax of HOST:PORT addresses.
func CheckAddresses(addresses ...string) error {
	for _, address := range addresses {
		host, _, err := SplitAddress(address)
		if err == nil && host != "" {
			err = metadata.CheckHost(host)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// IsPublic reports whether other machines may reach a HOST:PORT.
func IsPublic(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err != nil || host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// isWildcard reports whether host stands for all addresses of the machine.
func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// advertisedAddress resolves Config.Advertise for a listener that is bound to bound.
func advertisedAddress(address string, bound net.Addr) (host string, port int32, err error) {
	if host, port, err = SplitAddress(address); err != nil {
		return "", 0, err
	}
	if port == 0 {
		_, port, err = SplitAddress(bound.String())
	}
	if err == nil && isWildcard(host) {
		if host, err = os.Hostname(); err != nil {
			err = fmt.Errorf("get hostname (set --advertise instead): %w", err)
		}
	}
	return host, port, err
}
