package settings

import (
	"errors"
	"fmt"
	"math"
	"net/netip" //nolint:depguard // only parses addresses
	"strings"
)

const (
	connectionOverrides        = "max.connections.per.ip.overrides"
	connectionOverridesAllowed = "IP addresses with limits, such as 10.0.0.7:200,[::1]:50"
)

// IsConnectionLimit reports whether a broker setting is max.connections or one of its variants.
func IsConnectionLimit(name string) bool { return strings.HasPrefix(name, "max.connections") }

// ParseConnectionOverrides returns the limits in max.connections.per.ip.overrides by address. It
// rejects host names, which each node would resolve differently and only once.
func ParseConnectionOverrides(value string) (map[netip.Addr]int, error) {
	limits := make(map[netip.Addr]int)
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		colon := strings.LastIndexByte(item, ':')
		address, addressErr := netip.ParseAddr(strings.Trim(item[:max(colon, 0)], "[] "))
		limit, limitErr := ParseInt(strings.TrimSpace(item[colon+1:]), 0, math.MaxInt32)
		if addressErr != nil || limitErr != nil {
			return nil, fmt.Errorf("invalid item %.60q: must be %s", item, connectionOverridesAllowed)
		}
		limits[address.Unmap().WithZone("")] = int(limit)
	}
	return limits, nil
}

// CheckConnectionLimits returns an error if the limits per IP address admit nobody.
func (v Values) CheckConnectionLimits() error {
	if v.ConnectionsPerIP == 0 && v.ConnectionOverrides == "" {
		return errors.New("max.connections.per.ip can be 0 only with " + connectionOverrides)
	}
	return nil
}
