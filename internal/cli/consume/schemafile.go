package consume

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// schemaFileFlags adds the flags of a local schema for one part of a record, "key" or "value". The
// returned function loads that schema after they are parsed, or returns nil if there is none.
func schemaFileFlags(cmd *cobra.Command, part string) (load func() (*schemaregistry.File, error)) {
	flags := cmd.Flags()
	fileFlag, messageFlag, prefixFlag := part+"-schema-file", part+"-message", part+"-prefix"
	path := flags.String(fileFlag, "", "decode every "+part+" with this .avsc or .proto `FILE`")
	message := flags.String(messageFlag, "", "`NAME` of the Protobuf message or Avro type in --"+fileFlag)
	prefix := flags.String(prefixFlag, string(schemaregistry.PrefixAuto), "`PREFIX` of the data for --"+fileFlag+": auto, confluent or none")
	cmdutil.CompleteWord(cmd, prefixFlag, string(schemaregistry.PrefixAuto), string(schemaregistry.PrefixConfluent), string(schemaregistry.PrefixNone))

	return func() (_ *schemaregistry.File, err error) {
		switch {
		case flags.Changed(fileFlag):
		case flags.Changed(messageFlag) || flags.Changed(prefixFlag):
			return nil, fmt.Errorf("--%s and --%s have no effect without --%s", messageFlag, prefixFlag, fileFlag)
		default:
			return nil, nil
		}

		cfg := schemaregistry.FileConfig{Path: *path, Message: *message}
		if cfg.Prefix, err = cmdutil.ParseFlag("--"+prefixFlag, *prefix, schemaregistry.ParsePrefix); err != nil {
			return nil, err
		}
		return cmdutil.LoadSchemaFile(cmdutil.EnvOf(cmd), fileFlag, cfg)
	}
}
