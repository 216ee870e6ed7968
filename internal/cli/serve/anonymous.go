package serve

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
)

// allowAnonymousFlag permits Kafka and peer ports that admit everyone from beyond loopback.
const allowAnonymousFlag = "allow-anonymous"

// checkClosed rejects the Kafka and peer ports that admit everyone from beyond loopback, unless the
// operator has asked for that. The error names all of them, so that one edit corrects it.
func (o *serveOptions) checkClosed(cfg *config.Config) error {
	if o.allowAnonymous {
		return nil
	}

	// TLS without a client CA identifies only the node, so it is no login.
	var open []string
	for _, l := range o.listeners {
		address := publicAddress(cmp.Or(l.Listen, o.listen)) // the default listener's is in o
		if address != "" && len(l.SASL) == 0 && l.TLS.ClientCA == "" {
			open = append(open, fmt.Sprintf("%s: anyone who reaches %s could read and delete all data; require a login with %s or %s",
				listenerSource(cfg, l.Name, "listen"), address, listenerArgument(l.Name, "sasl"), listenerArgument(l.Name, "tls-client-ca")))
		}
	}

	// Without a secret, the only valid value of --peer-tls is "off", which is an explicit choice.
	address := publicAddress(o.peers.listen)
	if address != "" && o.protection.clusterSecretFile == "" && o.protection.peerTLS != broker.PeerTLSOff {
		open = append(open, fmt.Sprintf("%s: anyone who reaches %s could join the cluster; set --cluster-secret-file (see `oncemq secret new`)",
			cfg.Source("peer-listen"), address))
	}

	if len(open) == 0 {
		return nil
	}
	return fmt.Errorf("%s; or, on a trusted network, pass --%s (%s=true, or %[2]s = true at the top of the file)",
		strings.Join(open, "; "), allowAnonymousFlag, config.EnvName(allowAnonymousFlag))
}

// publicAddress returns the first address of a list that may be beyond loopback, or "". Every host
// name but localhost counts as such, because it may resolve differently at the next start.
func publicAddress(list string) string {
	addresses := broker.SplitList(list)
	if at := slices.IndexFunc(addresses, broker.IsPublic); at >= 0 {
		return addresses[at]
	}
	return ""
}
