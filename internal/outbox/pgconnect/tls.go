package pgconnect

import (
	"cmp"
	"crypto/tls"
	"strings"
)

var tlsVersions = map[string]uint16{
	"tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
}

func tlsVersion(name string) uint16 { return tlsVersions[strings.ToLower(name)] }

func tlsVersionFault(value string) string {
	if tlsVersion(value) != 0 {
		return ""
	}
	return "must be TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3"
}

// verifyRemote gives sslmode=verify-full to the servers beyond loopback, if the user has chosen no
// mode. pgx has one mode for all hosts, and has then applied libpq's default, which is prefer.
func verifyRemote(servers []server, given parameters) {
	if given["sslmode"] != "" {
		return
	}
	for i, s := range servers {
		// pgx finds the client certificate by this pointer, so the configuration is not copied.
		if config := s.transports[0]; config != nil && !s.isLocal() {
			config.InsecureSkipVerify = false
			config.ServerName = s.name
			servers[i].transports = s.transports[:1]
		}
	}
}

// restrictTLS applies the range of TLS versions and the revocation lists to the servers that may
// use TLS.
func restrictTLS(servers []server, given parameters) error {
	lowest := cmp.Or(tlsVersion(given["ssl_min_protocol_version"]), tls.VersionTLS12)
	highest := tlsVersion(given["ssl_max_protocol_version"])
	if highest != 0 && highest < lowest {
		return parameterError("ssl_max_protocol_version", "must not be below ssl_min_protocol_version, which is TLSv1.2 by default")
	}

	for _, s := range servers {
		for _, config := range s.transports {
			if config == nil {
				continue
			}

			config.MinVersion = lowest
			config.MaxVersion = highest
			if err := checkRevocation(config, given); err != nil {
				return err
			}
		}
	}
	return nil
}
