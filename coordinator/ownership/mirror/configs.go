package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// configTimeout is short, because a migration does not depend on its group's configuration.
const configTimeout = 2 * time.Second

type configChange = kmsg.IncrementalAlterConfigsRequestResourceConfig

// readConfig returns the consumer.* entries that are set for a group. A cluster without KIP-848 has none.
func (m *Mirror) readConfig(ctx context.Context, id string) (map[string]*string, error) {
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	if m.lacksConsumerProtocol(ctx, id) {
		return nil, nil
	}

	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}

	config := map[string]*string{}
	for _, resource := range response.(*kmsg.DescribeConfigsResponse).Resources {
		err = kerr.ErrorForCode(resource.ErrorCode)
		for _, c := range resource.Configs {
			if c.Source == kmsg.ConfigSourceGroupConfig && group.IsLocalConfig(c.Name) {
				config[c.Name] = c.Value
			}
		}
	}
	return config, err
}

// writeConfig sets a group's consumer.* entries, and deletes the others. It names only entries that are set on either
// side, because an older cluster rejects those that it does not know.
func (m *Mirror) writeConfig(ctx context.Context, a *ownership.Action) error {
	// If the upstream entries cannot be read, as without the ACL for that, none are deleted.
	before, _ := m.readConfig(ctx, a.Group)

	var changes []configChange
	for name := range before {
		if a.Config[name] == nil {
			changes = append(changes, configChange{Name: name, Op: kmsg.IncrementalAlterConfigOpDelete})
		}
	}
	for _, name := range group.ConfigOrder(a.Config) {
		changes = append(changes, configChange{Name: name, Value: a.Config[name]})
	}
	if len(changes) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	err := m.alterConfig(ctx, a.Group, changes)
	if len(changes) > 1 && errors.Is(err, kerr.InvalidConfig) {
		return m.alterEachConfig(ctx, a.Group, changes)
	}
	return err
}

// alterEachConfig makes one change at a time, so that a value that is out of range does not cost the others.
func (m *Mirror) alterEachConfig(ctx context.Context, id string, changes []configChange) error {
	var skipped []error
	for _, change := range changes {
		err := m.alterConfig(ctx, id, []configChange{change})
		if err != nil && !errors.Is(err, kerr.InvalidConfig) {
			return err
		}
		skipped = append(skipped, err)
	}
	return errors.Join(skipped...)
}

func (m *Mirror) alterConfig(ctx context.Context, id string, changes []configChange) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id, Configs: changes},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return err
	}

	for _, result := range response.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		err = kerr.ErrorForCode(result.ErrorCode)

		// The message of a denial only repeats the code.
		if err != nil && !api.IsDenied(err) && result.ErrorMessage != nil {
			err = fmt.Errorf("%w: %s", err, *result.ErrorMessage)
		}
	}
	return err
}
