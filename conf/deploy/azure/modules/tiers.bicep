// The lifecycle actions for one entry of lifecycle.json.
// Synapse cannot read an archived file, and does not guarantee that a condition on the path skips one. By default, archiveAfterDays
// therefore moves files to Cold, the cheapest tier that stays readable.

// A rehydrated file stays readable for 30 days.
func lastTier(days int, archives bool) object =>
  archives
    ? { tierToArchive: { daysAfterModificationGreaterThan: days, daysAfterLastTierChangeGreaterThan: 30 } }
    : { tierToCold: { daysAfterModificationGreaterThan: days } }

@export()
func lifecycleActions(rule object, redundancy string, archives bool) object =>
  union(
    rule.coolAfterDays != null ? { tierToCool: { daysAfterModificationGreaterThan: rule.coolAfterDays } } : {},
    rule.deleteAfterDays != null ? { delete: { daysAfterModificationGreaterThan: rule.deleteAfterDays } } : {},
    rule.archiveAfterDays != null && !endsWith(redundancy, 'ZRS') ? lastTier(rule.archiveAfterDays, archives) : {}
  )
