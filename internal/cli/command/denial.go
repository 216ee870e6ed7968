package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// rights are what a command needs on each type of resource, as flags of `oncemq acl allow`.
type rights struct{ topic, group, transactionalID, cluster string }

// rightsOf returns what the command with the given path, without "oncemq", needs.
func rightsOf(path string) rights {
	switch path {
	case "produce":
		return rights{topic: "--produce"}
	case "consume":
		return rights{topic: "--consume", group: "--consume"}
	case "producers", "key get", "key conflicts":
		return rights{topic: "--operation read"}
	case "key resend":
		return rights{topic: "--operation read,write"}
	case "topic create":
		return rights{topic: "--operation create,describe,describe_configs"}
	case "topic describe":
		return rights{topic: "--operation describe,describe_configs", cluster: "--operation describe"}
	case "topic alter":
		return rights{topic: "--operation alter,alter_configs", cluster: "--operation alter"}
	case "topic trim", "topic delete":
		return rights{topic: "--operation delete"}
	case "group list", "group describe":
		return rights{topic: "--operation describe", group: "--operation describe"}
	case "group reset":
		return rights{topic: "--consume", group: "--consume"}
	case "group delete":
		return rights{topic: "--operation read", group: "--operation delete"}
	case "group config":
		return rights{group: "--operation describe_configs"}
	case "group alter":
		return rights{topic: "--operation write", group: "--operation alter_configs"}
	case "group create", "group retry": // a queue.DeniedError names the right
		return rights{}
	case "transaction list", "transaction describe":
		return rights{transactionalID: "--operation describe"}
	case "transaction enable", "transaction disable":
		return rights{cluster: "--operation alter_configs"}
	case "transaction abort":
		return rights{transactionalID: "--operation write"}
	case "mirror run", "mirror promote": // on the destination
		return rights{topic: "--operation all", group: "--operation read,delete,alter_configs", cluster: "--operation alter,alter_configs"}
	case "mirror cancel":
		return rights{topic: "--operation describe", cluster: "--operation alter"}
	case "mirror status":
		return rights{topic: "--operation describe", group: "--operation describe"}
	case "outbox run", "outbox resend":
		return rights{topic: "--operation write,read,describe_configs"}
	case "verify", "bench":
		return rights{topic: "--operation all"}
	case "node list", "cluster status", "user list", "acl list", "acl denials":
		return rights{cluster: "--operation describe"}
	case "quota list":
		return rights{cluster: "--operation describe_configs"}
	case "quota set", "quota delete":
		return rights{cluster: "--operation alter_configs,describe_configs"}
	case "backup": // needs a super user
		return rights{}
	}
	return rights{cluster: "--operation alter"}
}

// withDenialAdvice adds a line to the error of cmd that says how to get a missing ACL.
func withDenialAdvice(cmd *cobra.Command, err error) error {
	// A command that has not started has no context, so this check comes first.
	if !clientsecurity.Denied(err) && !errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
		return err
	}
	security, connected := cmdutil.SecurityOf(cmd)
	if !connected || strings.Contains(err.Error(), "oncemq acl allow") {
		return err
	}

	path := strings.TrimPrefix(cmd.CommandPath(), "oncemq ")
	if strings.HasPrefix(path, "mirror ") && strings.Contains(err.Error(), " the source: ") { // which has another login
		return fmt.Errorf("%w\n`oncemq mirror --help` lists the ACLs that are needed on the source", err)
	}

	operations, resources := missingACL(cmd, path, err)
	switch {
	case operations == "":
		return err
	case slices.Contains(resources, adminclient.ConflictsTopic):
		return fmt.Errorf("%w\nonly a super user can access the conflicts of all topics; "+
			"`oncemq key conflicts TOPIC` lists those of one", err)
	}
	return fmt.Errorf("%w\n%s", err, security.GrantAdvice(append(strings.Fields(operations), resources...)...))
}

// missingACL returns the flags of `oncemq acl allow` that end a denial.
func missingACL(cmd *cobra.Command, path string, err error) (operations string, resources []string) {
	if exact, ok := errors.AsType[*queue.DeniedError](err); ok {
		return "--operation " + exact.Operation, []string{"--" + exact.Resource, exact.Name}
	}

	needs := rightsOf(path)
	denied := func(code *kerr.Error, kind string) (flags []string) {
		names := adminclient.DeniedNames(err, code)
		if len(names) == 0 {
			names = []string{onlyResource(cmd, path, kind)}
		}
		for _, name := range names {
			flags = append(flags, "--"+kind, name)
		}
		return flags
	}

	switch {
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		return needs.transactionalID, denied(kerr.TransactionalIDAuthorizationFailed, "transactional-id")
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return needs.group, denied(kerr.GroupAuthorizationFailed, "group")
	case errors.Is(err, kerr.ClusterAuthorizationFailed) && needs.cluster != "":
		return needs.cluster, []string{"--cluster"}
	case path == "verify" || path == "bench" && !cmd.Flags().Changed("topic"):
		return needs.topic, []string{"--topic-prefix", "oncemq-" + path}
	}

	// This includes the denial of a producer ID, which needs access to any topic.
	resources = denied(kerr.TopicAuthorizationFailed, "topic")
	if like := cmd.Flag("like"); like != nil && slices.Contains(resources, like.Value.String()) {
		needs = rightsOf("topic describe") // that topic is only read
	}
	return needs.topic, resources
}

// onlyResource returns the resource of a kind that a command line names. For none or several it
// returns a placeholder, because a guess would grant access to what was not denied.
func onlyResource(cmd *cobra.Command, path, kind string) string {
	var names []string
	switch family, _, _ := strings.Cut(path, " "); {
	case family == "key" && kind == "topic": // a key or a position may follow
		names = append(names, cmd.Flags().Arg(0))
	case argumentKinds[family] == kind:
		names = append(names, cmd.Flags().Args()...)
	}

	for _, name := range []string{kind, "share-" + kind} {
		flag := cmd.Flag(name)
		if flag == nil || !flag.Changed {
			continue
		}
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			names = append(names, list.GetSlice()...)
		} else {
			names = append(names, flag.Value.String())
		}
	}

	if kind == "topic" {
		for i, name := range names {
			names[i], _, _ = strings.Cut(name, ":") // as in TOPIC:PARTITION
		}
	}
	if names = slices.Compact(names); len(names) == 1 {
		return names[0]
	}
	return strings.ToUpper(kind)
}

// argumentKinds has the kind of resource that all arguments of a family of commands name.
var argumentKinds = map[string]string{
	"topic": "topic", "produce": "topic", "consume": "topic", "producers": "topic",
	"group": "group", "transaction": "transactional-id",
}
