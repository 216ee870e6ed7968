package command

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// clientCommandLines has a line for every command that connects to brokers. In this order, all
// succeed on a single node with the topic t, an open transaction of the ID "open", and a conflict
// of the topic "conflicting". They run in a directory with the file "password", and with
// the file "source" for a cluster that has the topic "mirrored". The PG* variables name a database
// whose outbox has a row for the topic "relayed".
var clientCommandLines = []string{
	"topic create keyed --partitions 1 --config dedup.by=key",
	"topic list",
	"topic describe t",
	"topic alter t --partitions 2 --config retention.ms=-1",
	"produce keyed -K :",
	"producers t",
	"key get keyed a",
	"key conflicts keyed",
	"key resend conflicting 0 --new-key b",

	"transaction list",
	"transaction describe open",
	"transaction abort open --yes",
	"transaction disable",
	"transaction enable",

	"consume t -e",
	"consume keyed -e --group g",
	"consume keyed -e --share-group w",
	"group alter w --config share.auto.offset.reset=earliest",
	"group config w",
	"group create w --share --topic keyed",
	"group retry w --all",
	"group skip w --all --yes",
	"group pause w",
	"group resume w",
	"group list",
	"group describe g",
	"group reset g --topic keyed --to beginning --execute",
	"group delete g",

	"user create app --password-file password",
	"user password app --password-file password",
	"user list",
	"user delete app",
	"acl mode audit",
	"acl allow User:app --produce --topic t",
	"acl deny User:app --produce --topic keyed",
	"acl list",
	"acl denials",
	"acl delete User:app --yes",
	"quota set --user app producer_byte_rate=1MiB",
	"quota list",
	"quota delete --user app",

	"mirror run --from-config source",
	"mirror status",
	"mirror cancel --from-config source",
	"mirror promote --from-config source",

	"outbox run",
	"outbox resend --since -1h --yes",

	"cluster status",
	"cluster check --skip sequence-reuse,replicas,security,key-settings,missing-keys,dead-letters",
	"cluster rebalance",
	"cluster cancel-moves",
	"cluster finalize",
	"cluster recover",
	"node list",
	"node drain 1 --cancel",
	"node decommission 1 --cancel",
	"backup backup",
	"profile create p --check",

	"topic trim keyed --before end",
	"topic delete keyed",
	"bench --duration 100ms --warmup 0s --rate 100 --partitions 1",
	"verify --duration 100ms --partitions 1",
}

func TestEveryClientCommandHasALine(t *testing.T) {
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		runsCommand := func(line string) bool { return strings.HasPrefix("oncemq "+line+" ", cmd.CommandPath()+" ") }
		if cmd.Flag("bootstrap") != nil && !slices.ContainsFunc(clientCommandLines, runsCommand) {
			t.Errorf("clientCommandLines has no line for %s", cmd.CommandPath())
		}
		for _, child := range cmd.Commands() {
			check(child)
		}
	}
	check(rootCommand(nil))
}
