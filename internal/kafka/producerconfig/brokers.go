package producerconfig

import (
	"errors"
	"fmt"
	"net" //nolint:depguard // only to parse addresses
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// kafkaPort is the default port of a broker address, as in kcat.
const kafkaPort = "9092"

// ParseBrokers parses [PROTOCOL://]HOST[:PORT][,...]. PROTOCOL must be protocol.
func ParseBrokers(text string, protocol clientsecurity.Protocol) ([]string, error) {
	if strings.Contains(text, "@") {
		return nil, errors.New("must be HOST:PORT[,...], without a user name or password")
	}
	var brokers []string
	for address := range strings.SplitSeq(text, ",") {
		address = strings.TrimSpace(address)
		if prefix, rest, ok := strings.Cut(address, "://"); ok {
			if !strings.EqualFold(prefix, string(protocol)) {
				return nil, fmt.Errorf("%q is not HOST:PORT: the protocol must be %s, unless security.protocol changes it", address, protocol)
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
func ParseBrokerList(value string, protocol clientsecurity.Protocol) ([]string, error) {
	return ParseBrokers(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","), protocol)
}
