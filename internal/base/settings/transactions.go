package settings

import "errors"

// TransactionsSetting turns transactions on. All nodes must agree on it, so only the dynamic setting
// of the whole cluster counts. As a static setting, it gives the cluster its initial value.
const TransactionsSetting = "transactions.enable"

// ErrClusterWide rejects TransactionsSetting as a dynamic setting of one node.
var ErrClusterWide = errors.New(TransactionsSetting + " can only be set for the whole cluster: use `oncemq transaction enable`")
