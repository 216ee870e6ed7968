package serve

import (
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// warnBeforeStart logs what a valid configuration may still reject, for --check-config. These are no
// errors, because they depend on the clients or on the state at the time of the start.
func (o *serveOptions) warnBeforeStart(log *slog.Logger) {
	if id := o.clusterID.expected(); id != "" && len(o.peers.join) == 0 && bootstrap.IsEmpty(vfs.OS(), o.data) {
		log.Warn("the node will not start, because it belongs to a cluster but its data directory is missing or empty",
			"cluster", id, "data", o.data, "hint", "mount the volume, or add --join to replace a dead disk")
	}

	p := &o.protection
	if o.ports().LoginRule() == broker.RequiredLogins && !p.httpAuth && !p.console.AllowAnonymous && p.metricsTokenFile == "" {
		log.Warn("scrapers of /metrics need a login, and TLS unless they are on loopback", "hint", "set --metrics-token-file")
	}

	for _, l := range o.listeners {
		namesSubjects := slices.Contains(l.SASL, sasl.OAuthBearer) || l.PrincipalRules != ""
		if namesSubjects && l.PrincipalPrefix == "" && len(l.LocalUsers) == 0 {
			log.Warn("a token or certificate with the name of a local user will be rejected", "listener", l.Name,
				"hint", "compare the subjects with `oncemq user list`, and set principal-local-users for those that are meant to match")
		}
	}
}
