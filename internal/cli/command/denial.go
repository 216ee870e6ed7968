package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// rights are what a command needs on each type of resource, as flags of `oncemq acl allow`. The
// main operation comes first. A request that needs another must return an adminclient.DeniedError,
// and so must all requests for a type whose flags are empty.
type rights struct{ topic, group, transactionalID, cluster string }

func (r rights) on(of kmsg.ACLResourceType) string {
	return map[kmsg.ACLResourceType]string{
		kmsg.ACLResourceTypeTopic:           r.topic,
		kmsg.ACLResourceTypeGroup:           r.group,
		kmsg.ACLResourceTypeTransactionalId: r.transactionalID,
		kmsg.ACLResourceTypeCluster:         r.cluster,
	}[of]
}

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
		return rights{cluster: "--operation alter"} // the rights on the topic depend on the flags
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
	case "group pause", "group resume":
		return rights{group: "--operation describe,alter_configs"}
	case "group alter":
		return rights{topic: "--operation write", group: "--operation alter_configs"}
	case "group create", "group retry", "group skip":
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

// withDenialAdvice adds a line to the error of cmd that says how to get a missing ACL. If the error
// does not name the missing right, a line before that does.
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

	denials := adminclient.Denials(err)
	if denials == nil {
		if denials = inferDenial(cmd, path, err); denials == nil {
			return err
		}
		if !strings.Contains(err.Error(), wire.NeedsPrefix) {
			err = fmt.Errorf("%w\n%w", err, denials[0])
		}
	}

	flags := grantFlags(cmd, path, denials)
	if slices.Contains(flags, adminclient.ConflictsTopic) {
		return fmt.Errorf("%w\nonly a super user can access the conflicts of all topics; "+
			"`oncemq key conflicts TOPIC` lists those of one", err)
	}
	return fmt.Errorf("%w\n%s", err, security.GrantAdvice(flags...))
}

// inferDenial returns what an error denies that has only Kafka's code: the command's main operation
// on a resource of that type. It returns nil if the command has none.
func inferDenial(cmd *cobra.Command, path string, err error) []*adminclient.DeniedError {
	needs, denied := rightsOf(path), adminclient.DeniedError{Type: kmsg.ACLResourceTypeTopic}
	switch {
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		denied.Type = kmsg.ACLResourceTypeTransactionalId
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		denied.Type = kmsg.ACLResourceTypeGroup
	case errors.Is(err, kerr.ClusterAuthorizationFailed) && needs.cluster != "": // else a producer ID, which needs any topic
		denied.Type = kmsg.ACLResourceTypeCluster
	}

	flags := strings.NewReplacer("--operation ", "", "--produce", "write", "--consume", "read").Replace(needs.on(denied.Type))
	main, _, _ := strings.Cut(flags, ",")
	if main == "" {
		return nil
	}
	denied.Operation, _ = kmsg.ParseACLOperation(main) // rightsOf has only valid ones
	denied.Name = onlyResource(cmd, path, strings.TrimPrefix(adminclient.ResourceFlag(denied.Type), "--"))
	return []*adminclient.DeniedError{&denied}
}

// grantFlags returns the flags of `oncemq acl allow` that end the denials on the first one's type of
// resource. They allow all that the command always needs there, so that one grant suffices.
func grantFlags(cmd *cobra.Command, path string, denials []*adminclient.DeniedError) []string {
	first := denials[0]
	operations := rightsOf(path).on(first.Type)
	if like := cmd.Flag("like"); like != nil && like.Value.String() == first.Name { // that topic is only read
		operations = rightsOf("topic describe").topic
	}
	exact := operations == ""
	if exact {
		operations = "--operation " + strings.ToLower(first.Operation.String())
	}

	flags, resource := strings.Fields(operations), adminclient.ResourceFlag(first.Type)
	switch {
	case first.Type == kmsg.ACLResourceTypeCluster:
		return append(flags, resource)
	case first.Type == kmsg.ACLResourceTypeTopic && (path == "verify" || path == "bench" && !cmd.Flags().Changed("topic")):
		return append(flags, "--topic-prefix", "oncemq-"+path)
	}

	var names []string
	for _, d := range denials {
		if d.Type == first.Type && (!exact || d.Operation == first.Operation) {
			names = append(names, d.Name)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		flags = append(flags, resource, name)
	}
	return flags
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
