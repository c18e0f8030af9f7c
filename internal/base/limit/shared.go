package limit

// Shared holds the limits that all kinds of a node share. resources.Budgets, which every kind is given, embeds it. It
// has no exported fields or methods, because those would become part of that released type.
type Shared struct {
	ceilings  Ceilings
	cooldowns Cooldowns
}

// Owner is a type that embeds Shared.
type Owner interface{ findShared() *Shared }

func (s *Shared) findShared() *Shared { return s }

// FindCeilings returns the node's Ceilings.
func FindCeilings(o Owner) *Ceilings { return &o.findShared().ceilings }

// FindCooldowns returns the node's Cooldowns.
func FindCooldowns(o Owner) *Cooldowns { return &o.findShared().cooldowns }
