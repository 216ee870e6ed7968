package producerconfig

import (
	"errors"
	"fmt"
	"net" //nolint:depguard // only to parse addresses
	"strconv"
	"strings"
)

// kafkaPort is the default port of a broker address, as in kcat.
const kafkaPort = "9092"

// ParseBrokers parses [PLAINTEXT://]HOST[:PORT][,...].
func ParseBrokers(text string) ([]string, error) {
	var brokers []string
	for address := range strings.SplitSeq(text, ",") {
		address = strings.TrimSpace(address)
		if protocol, rest, ok := strings.Cut(address, "://"); ok {
			if err := CheckSecurityProtocol(protocol); err != nil {
				return nil, fmt.Errorf("%q is not HOST:PORT: %w", address, err)
			}
			address = rest
		}
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			// There is no port, or this is an IPv6 address without brackets, which cannot have one.
			host, port = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"), kafkaPort
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || host == "" || strings.ContainsAny(host, " /[]") || strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return nil, fmt.Errorf("%q is not HOST:PORT", address)
		}
		brokers = append(brokers, net.JoinHostPort(host, port))
	}
	return brokers, nil
}

// ParseBrokerList parses the value of bootstrap.servers. kcat also separates addresses with spaces,
// and both kcat and the Java client skip empty ones.
func ParseBrokerList(value string) ([]string, error) {
	return ParseBrokers(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","))
}

// CheckSecurityProtocol rejects every protocol other than PLAINTEXT.
func CheckSecurityProtocol(value string) error {
	if !strings.EqualFold(value, "PLAINTEXT") {
		return errors.New("the protocol must be PLAINTEXT; TLS (SSL) and authentication (SASL) are not supported yet")
	}
	return nil
}
