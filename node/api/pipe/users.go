package pipe

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file serves the request with which a source offers its accounts. meta.Importer decides what changes.

const heldAdvice = "user %s has lost access or has a new password at the source, but a pipe may not change it at the sink. " +
	"Run at the sink: %s. See tnode help reference/pipes#copied-accounts"

// heldNotice returns the refusal that names a statement for the sink's operator, or nil if statement is empty.
func heldNotice(user, statement string) error {
	if statement == "" {
		return nil
	}
	text := fmt.Sprintf(heldAdvice, sql.TableName{Name: user}, statement)
	return &replication.Failure{Cause: replication.Refused, Text: text, HeldPassword: true}
}

// importUsers merges the accounts of a source into those of this cluster, and returns how many have changed.
// An account that fails does not keep the removals of the others from taking effect.
func (h *handler) importUsers(ctx context.Context, s access.Session, body []byte, _ int) (any, error) {
	ctx = rpc.WithWriter(ctx, h.host.View(), s.User, s.TokenID) // a long import ends with the account's password or rights
	if err := h.rights.Allow(ctx, s, pipeRequest("the list of users"), sql.Permission{Right: sql.RightImportUsers}); err != nil {
		return nil, err
	}
	release, err := h.rights.AdmitList(ctx, s)
	if err != nil {
		return nil, err
	}
	defer release()

	var offer pipes.UsersRequest
	if err := json.Unmarshal(body, &offer); err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	if err := h.checkClusterID(offer.To); err != nil {
		return nil, err
	}

	// The drops come first, because the offer may have a new account with the name of a dropped one.
	changed, failure := h.importDrops(ctx, s, offer.Dropped)
	var notice error
	for _, d := range offer.Dropped {
		notice = cmp.Or(notice, heldNotice(d.Name, h.host.View().HeldDrop(d)))
	}
	for _, offered := range offer.Users {
		if err := ctx.Err(); err != nil {
			return nil, cmp.Or(failure, err)
		}
		if err := cmp.Or(sql.CheckUserName(offered.Name), offered.CheckOffered()); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("import user %.32q: %w", offered.Name, err))
			continue
		}

		view := h.host.View()
		account, _ := view.User(s.User)
		plan, changes, held := meta.Importer{View: view, Account: account, UserOffer: offer.UserOffer}.Plan(offered)
		notice = cmp.Or(notice, heldNotice(offered.Name, held))
		if !changes {
			continue
		}
		if err := h.host.Exec(ctx, command.ImportUser{UserImport: plan}); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("import user %s: %w", offered.Name, err))
			continue
		}
		changed++
		if action := describeImport(view, plan); action != "" {
			h.rights.AuditChange(s, "pipe: "+action, offered.Name)
		}
	}
	return changed, cmp.Or(failure, notice)
}

// importDrops applies the DROP USER statements of an offer, and returns how many accounts they have removed.
func (h *handler) importDrops(ctx context.Context, s access.Session, offered []meta.DroppedUser) (dropped int, _ error) {
	view := h.host.View()
	c := command.PlanDrops(view, offered)
	if len(c.Dropped) == 0 {
		return 0, nil
	}

	// The command may have taken effect although it returns an error.
	err := h.host.Exec(ctx, c)
	logged := map[string]bool{}
	for _, d := range c.Dropped {
		_, existed := view.DroppedBy(d)
		if _, exists := h.host.View().DroppedBy(d); existed && !exists && !logged[d.Name] {
			logged[d.Name] = true
			h.rights.AuditChange(s, "pipe: drop user", d.Name)
		}
	}
	if err != nil {
		return len(logged), fmt.Errorf("drop users: %w", err)
	}
	return len(logged), nil
}

// describeImport returns the action for the audit log, or "" if the plan changes no access. before is its View.
func describeImport(before *meta.View, plan meta.UserImport) string {
	var actions []string
	was, existed := before.User(plan.User.Name)
	if len(plan.Revoked) > 0 {
		actions = append(actions, fmt.Sprint("revoke on ", plan.Revoked))
	}
	if !existed || len(plan.Grants) > 0 {
		actions = append(actions, fmt.Sprint("import user with grants on ", plan.Grants))
	}
	if plan.Disabled {
		actions = append(actions, "disable user")
	}
	if existed && plan.User.Enabled && (plan.Disabled || !was.Enabled) {
		actions = append(actions, "enable user")
	}
	for _, setting := range plan.Lowered {
		actions = append(actions, "set "+setting+" 0")
	}
	if plan.NewPassword {
		actions = append(actions, "set password")
	}
	return strings.Join(actions, ", ")
}
