package security

import "net/netip"

// Network returns the addresses that count as one client for limits: an IPv4 address, or the /64 of
// an IPv6 address, since one host often has all of it. It is zero for an invalid address.
func Network(address netip.Addr) netip.Prefix {
	network, _ := address.Prefix(min(address.BitLen(), 64))
	return network
}
