package pgconnect

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// rule describes a parameter that is not for the server.
type rule struct {
	variable string // of the environment, if there is one
	// fault returns what is wrong with a value, without quoting it, or "". It may be nil.
	fault func(value string) string
}

// rules has the parameters of libpq that pgx lacks or does not reject by name, and those of other
// drivers that users find in their URLs.
var rules = map[string]rule{
	// pgx implements these.
	"channel_binding": {"PGCHANNELBINDING", oneOf("disable", "prefer", "require")},
	"sslcertmode":     {"PGSSLCERTMODE", oneOf("disable", "allow", "require")},
	"sslmode":         {"PGSSLMODE", oneOf("disable", "allow", "prefer", "require", "verify-ca", "verify-full")},
	"sslnegotiation":  {"PGSSLNEGOTIATION", oneOf("postgres", "direct")},
	"sslsni":          {"PGSSLSNI", oneOf("0", "1")},

	// This package implements these. The ranges of the keepalives are those of Linux.
	"fallback_application_name": {},
	"hostaddr":                  {variable: "PGHOSTADDR"},
	"keepalives":                {fault: upTo(math.MaxInt32)},
	"keepalives_count":          {fault: upTo(math.MaxInt8)},
	"keepalives_idle":           {fault: upTo(math.MaxInt16)},
	"keepalives_interval":       {fault: upTo(math.MaxInt16)},
	"load_balance_hosts":        {"PGLOADBALANCEHOSTS", oneOf("disable", "random")},
	"ssl_max_protocol_version":  {"PGSSLMAXPROTOCOLVERSION", tlsVersionFault},
	"ssl_min_protocol_version":  {"PGSSLMINPROTOCOLVERSION", tlsVersionFault},
	"sslcrl":                    {variable: "PGSSLCRL"},
	"sslcrldir":                 {variable: "PGSSLCRLDIR"},
	"target_session_attrs":      {"PGTARGETSESSIONATTRS", oneOf("any", "read-write", "read-only", "primary", "standby", "prefer-standby")},
	"tcp_user_timeout":          {fault: upTo(math.MaxInt32)},

	// The accepted values need nothing. Without Kerberos credentials, libpq does not use GSSAPI
	// either. Servers have not compressed since PostgreSQL 14. No statement is prepared.
	"gssdelegation":  {"PGGSSDELEGATION", oneOf("0")},
	"gssencmode":     {"PGGSSENCMODE", oneOf("disable", "prefer")},
	"gsslib":         {variable: "PGGSSLIB"},
	"pgbouncer":      {fault: oneOf("true", "false")},
	"requiressl":     {"PGREQUIRESSL", unsupported("use sslmode", "0")},
	"sslcompression": {"PGSSLCOMPRESSION", oneOf("0", "1")},

	"replication": {fault: unsupported("remove it", "0", "false", "off", "no")},
	"requirepeer": {"PGREQUIREPEER", unsupported("protect the socket's directory, or use sslmode=verify-full")},
}

// foreignNames has, for a piece of advice, the parameters that are rejected with it.
var foreignNames = map[string]string{
	"use sslmode, sslrootcert, sslcert and sslkey": `ssl sslaccept sslidentity sslfactory sslfactoryarg sslhostnameverifier
		sslpasswordcallback sslNegotiation sslMode useSSL ssl-mode ssl_mode sslca ssl_ca uselibpqcompat`,
	"log in with a password or a certificate": `oauth_issuer oauth_client_id oauth_client_secret oauth_scope oauth_ca_file
		scram_client_key scram_server_key authenticationPluginClassName gssEncMode kerberosServerName jaasApplicationName
		Authentication api_key`,
	"name the schema in --table": "schema currentSchema",
	"use target_session_attrs":   "targetServerType",
	"use load_balance_hosts":     "loadBalanceHosts load_balance",
	"use application_name":       "ApplicationName applicationName",
	"use channel_binding":        "channelBinding",
	"use connect_timeout":        "connectTimeout loginTimeout",
	"use keepalives":             "tcpKeepAlive",
	"connect through a proxy":    "socketFactory socketFactoryArg cloudSqlInstance",
	"remove it": `sslkeylogfile authtype tty connection_limit pool_timeout socket_timeout statement_cache_size
		max_connection_lifetime max_idle_connection_lifetime socketTimeout prepareThreshold preferQueryMode
		preparedStatementCacheQueries reWriteBatchedInserts stringtype assumeMinServerVersion defaultRowFetchSize
		tcpNoDelay readOnly autosave supa workaround pool reconnect encoding charset serverVersion`,
}

// check returns an error that names a parameter which is unsupported or has an invalid value.
func (p parameters) check() error {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		r := rules[name]
		if r.fault == nil || p[name] == "" {
			continue
		}
		if fault := r.fault(p[name]); fault != "" {
			return parameterError(name, fault)
		}
	}

	for _, advice := range slices.Sorted(maps.Keys(foreignNames)) {
		for name := range strings.FieldsSeq(foreignNames[advice]) {
			if _, given := p[name]; given {
				return parameterError(name, "is not supported: "+advice)
			}
		}
	}
	return nil
}

func parameterError(name, fault string) error {
	if variable := rules[name].variable; variable != "" {
		name += " (" + variable + ")"
	}
	return fmt.Errorf("the connection parameter %s %s", name, fault)
}

func oneOf(values ...string) func(string) string {
	return func(value string) string {
		if slices.Contains(values, value) {
			return ""
		}
		return "must be " + strings.Join(values, " or ")
	}
}

// unsupported rejects all values but those that turn a feature off.
func unsupported(advice string, off ...string) func(string) string {
	return func(value string) string {
		if slices.Contains(off, value) {
			return ""
		}
		return "is not supported: " + advice
	}
}

func upTo(limit int) func(string) string {
	return func(value string) string {
		if n, err := strconv.Atoi(value); err == nil && 0 <= n && n <= limit {
			return ""
		}
		return fmt.Sprintf("must be a number from 0 to %d", limit)
	}
}
