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
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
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
		return rights{group: "--operation alter_configs"}
	case "transaction list", "transaction describe":
		return rights{transactionalID: "--operation describe"}
	case "transaction enable", "transaction disable":
		return rights{cluster: "--operation alter_configs"}
	case "transaction abort":
		return rights{transactionalID: "--operation write"}
	case "mirror run", "mirror promote": // on the destination
		return rights{topic: "--operation all", group: "--operation read,delete", cluster: "--operation alter"}
	case "mirror status":
		return rights{topic: "--operation describe", group: "--operation describe"}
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
	ofTransaction := errors.Is(err, kerr.TransactionalIDAuthorizationFailed)
	if !clientsecurity.Denied(err) && !ofTransaction { // also of a command that has not started, and has no context
		return err
	}
	security, connected := cmdutil.SecurityOf(cmd)
	if !connected || strings.Contains(err.Error(), "oncemq acl allow") {
		return err
	}
	path := strings.TrimPrefix(cmd.CommandPath(), "oncemq ")
	if strings.HasPrefix(path, "mirror ") && strings.Contains(err.Error(), "the source") { // which has another login
		return fmt.Errorf("%w\n`oncemq mirror --help` lists the ACLs that are needed on the source", err)
	}
	needs, ofGroups := rightsOf(path), strings.HasPrefix(path, "group ")
	var operations string
	var resource []string
	switch {
	case ofTransaction:
		operations, resource = needs.transactionalID, namedResources(cmd, "transactional-id", true)
	case errors.Is(err, kerr.GroupAuthorizationFailed) && path == "mirror status":
		operations, resource = needs.group, []string{"--group", adminapi.CheckpointGroup}
	case errors.Is(err, kerr.GroupAuthorizationFailed) && cmd.Flags().Changed("share-group"):
		operations, resource = needs.group, []string{"--group", cmd.Flag("share-group").Value.String()}
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		operations, resource = needs.group, namedResources(cmd, "group", ofGroups)
	case errors.Is(err, kerr.ClusterAuthorizationFailed) && needs.cluster != "":
		operations, resource = needs.cluster, []string{"--cluster"}
	case path == "verify" || path == "bench" && !cmd.Flags().Changed("topic"):
		operations, resource = needs.topic, []string{"--topic-prefix", "oncemq-" + path}
	default: // a producer ID needs access to any topic
		operations, resource = needs.topic, namedResources(cmd, "topic", !ofGroups)
	}
	if operations == "" {
		return err
	}
	if slices.Contains(resource, adminclient.DeadLetterTopic) {
		return fmt.Errorf("%w\nonly a super user can access the dead letters of all topics; "+
			"`oncemq key conflicts TOPIC` lists those of one", err)
	}
	return fmt.Errorf("%w\n%s", err, security.GrantAdvice(append(strings.Fields(operations), resource...)...))
}

// namedResources returns the flag --KIND for each such resource on the command line, or for a
// placeholder if there is none.
func namedResources(cmd *cobra.Command, kind string, inArguments bool) (flags []string) {
	var names []string
	if inArguments {
		names = append(names, cmd.Flags().Args()...)
		if cmd.CommandPath() == "oncemq key get" { // its second argument is the key
			names = names[:1]
		}
	}
	if flag := cmd.Flag(kind); flag != nil && flag.Changed {
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			names = append(names, list.GetSlice()...)
		} else {
			names = append(names, flag.Value.String())
		}
	}
	if len(names) == 0 {
		names = []string{strings.ToUpper(kind)}
	}
	for _, name := range names {
		flags = append(flags, "--"+kind, name)
	}
	return flags
}
