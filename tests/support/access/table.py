"""Who may do what. The test judges by this table alone, and gives the broker the same rights as access rules."""
import copy

USERS = ("ann", "bob", "cid")            # they have passwords
GUEST, BEARER = "guest", "bearer"        # the name that anonymous clients give, and the `sub` of tokens
NAMES = (*USERS, GUEST, BEARER)          # each has rights
TENANT, MOUNTPOINT = "ann@tenant", "tenant/"    # ann, through a listener with a mountpoint
SENDERS = (*USERS, TENANT)
LOGINS = (*NAMES, TENANT)
AREAS = ("a", "b", "c")                  # the first level of a topic
LOCKED = "locked"                        # an area that a role denies to all users
DEVICE = "press"
LINK, BRIDGE = "link:cloud", "link:hq"
GRANTED_UP, GRANTED_DOWN = ("a", "b"), ("a", "c", DEVICE)    # what the cloud lets the link carry


def name_of(user):
    return user.partition("@")[0]


def mounted(user, text):
    return MOUNTPOINT + text if user == TENANT else text


class Table:
    """An area is as the router sees it: "a", "tenant/a", or "auto/ann" for the automatic subscription of one user or client."""

    def __init__(self, rng):
        rights = [(user, action, area) for user in NAMES for action in ("subscribe", "publish") for area in AREAS]
        self.rights = {right for right in rights + [(user, "publish", DEVICE) for user in USERS] if rng.random() < 0.7}
        self.writers = {sender for sender in (*USERS, LINK, BRIDGE) if rng.random() < 0.6}

    def copy(self):
        return copy.deepcopy(self)

    def may_read(self, user, client_id, area):
        if area in (mounted(user, f"auto/{name_of(user)}"), mounted(user, f"auto/{client_id}")):    # the operator's wish needs no rule
            return True
        return any(area == mounted(user, own) and (name_of(user), "subscribe", own) in self.rights for own in AREAS)

    def may_publish(self, user, area):
        """`area` as the user writes it."""
        return (name_of(user), "publish", area) in self.rights

    def rules_of(self, user):
        """(action, filter). A right also covers the area's former name, which a rewrite rule translates."""
        return [(action, f"{prefix}{area}/#") for who, action, area in sorted(self.rights) if who == user for prefix in ("", "old/")]
