import type { Mutants } from "./runner.ts";

/** Mutants of gossip. Each breaks one rule. */
export const gossip: Mutants = {
  simulator: "gossip",
  calm: "src/gossip/scripts.test.ts > a member that answers is probed once in each period",
  mutants: [
    {
      broken: "a suspected member does not refute the suspicion",
      rule: "refute-suspicion",
      instead: "",
      fails:
        "src/gossip/scripts.test.ts > a member refutes a suspicion of itself, which worsens its health by one point",
      runs: { seeds: 100 },
    },
    {
      broken: "an old alive message revives a dead member",
      rule: "old-rumor-revives-no-member",
      instead: "const known = member;",
      fails: "src/gossip/scripts.test.ts > C079: a late alive message does not revive a member that is known dead",
      runs: { seeds: 100 },
    },
    {
      broken: "a tombstone keeps its incarnation when the member died again at a higher one",
      rule: "remember-newest-death",
      instead: "if (!tombstone) return true;",
      fails: "src/gossip/scripts.test.ts > C079: a late alive message does not revive a member that is known dead",
    },
    {
      broken: "confirmations do not shorten a suspicion",
      rule: "confirmations-shorten-suspicion",
      instead: "",
      fails: "src/gossip/scripts.test.ts > up to three confirmations shorten a suspicion logarithmically",
    },
    {
      broken: "rumors are sent forever",
      rule: "limit-rumor-sends",
      instead: "this.#insert(id, waiting, Math.min(sends + 1, sendsMax));",
      fails: "src/gossip/scripts.test.ts > each rumor is sent a limited number of times: 4 times log10 of the members",
      runs: { seeds: 20 },
    },
    {
      broken: "dead members are never contacted again",
      rule: "contact-the-dead",
      instead: "const lost = [...unknownSeeds(g)];",
      fails: "src/sim/gossip/scripts.test.ts > the halves of a partitioned cluster merge again without seeds",
    },
    {
      broken: "a member that is gone leaves no tombstone",
      rule: "record-tombstone",
      instead: "g.view.forget(info.id);",
      fails: "src/gossip/scripts.test.ts > C079: a late alive message does not revive a member that is known dead",
      runs: { seeds: 100 },
    },
    {
      broken: "tombstones are kept forever",
      rule: "tombstones-expire",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a tombstone expires, after which an old rumor counts as new",
    },
    {
      broken: "the age of a tombstone is reset whenever it is sent",
      rule: "tombstones-keep-their-age",
      instead: "return { info, incarnation, is: how, ageMs: 0 };",
      fails: "src/gossip/scripts.test.ts > if the digests differ, the whole view is sent",
    },
    {
      broken: "a member that does not answer is not probed through others",
      rule: "probe-indirectly",
      instead: "const helpers = [];",
      fails:
        "src/gossip/scripts.test.ts > a silent member is probed through three others, then suspected, then declared",
    },
    {
      broken: "a member with poor local health does not extend its probe timeouts",
      rule: "patience-in-bad-health",
      instead: "return ms;",
      fails: "src/gossip/scripts.test.ts > a member in bad health waits longer and probes less often",
    },
    {
      broken: "a failed probe counts against the prober's health in spite of nacks",
      rule: "nacks-spare-health",
      instead: "worsenHealth(g, Math.max(asked, 1));",
      fails: "src/gossip/scripts.test.ts > nacks show that this member is not at fault, so its health is unchanged",
    },
    {
      broken: "a process does not notice that it was paused",
      rule: "notice-pauses",
      instead: "return;",
      fails: "src/gossip/scripts.test.ts > after a pause the probe restarts and suspicions are extended, so no member",
    },
    {
      broken: "a member takes its name back from a rival that may be alive",
      rule: "ask-rival-first",
      instead: "takeOver(g, { instance: info.instance, incarnation });",
      fails: "src/gossip/scripts.test.ts > name conflict: an older live rival displaces this process, which reports it",
      runs: { seeds: 100 },
    },
    {
      broken: "two processes take a name from each other again and again",
      rule: "answer-ends-takeover",
      instead: "const hasAnswered = false;",
      fails: "src/gossip/scripts.test.ts > a silent rival that answers with a higher incarnation is alive, so the name",
    },
    {
      broken: "the younger of two processes with the same name keeps the name",
      rule: "elder-keeps-name",
      instead: "const isOlder = upMs < ack.upMs;",
      fails: "src/gossip/scripts.test.ts > name conflict: this process is older, so it keeps the name and reports",
      runs: { seeds: 100 },
    },
    {
      broken: "two processes that started at nearly the same time both count as the older one",
      rule: "holder-wins-ties",
      instead: "const comparedMs = g.nowMs;",
      fails:
        "src/gossip/scripts.test.ts > if two processes started within one message delay, the holder keeps the name",
    },
    {
      broken: "two processes that displaced each other both wait forever",
      rule: "displaced-yield",
      instead: "return [];",
      fails: "src/gossip/scripts.test.ts > a displaced process confirms to its rival that the rival holds the name",
    },
    {
      broken: "a displaced process does not take the name when its rival yields it",
      rule: "take-yielded-names",
      instead: "const isHolder = isOlder;",
      fails: "src/gossip/scripts.test.ts > one of two processes that displaced each other takes the name",
    },
    {
      broken: "a displaced process claims its name in syncs",
      rule: "only-holders-claim-names",
      instead: 'return { ...own, is: "alive" };',
      fails: "src/gossip/scripts.test.ts > a displaced process does not claim its name in syncs: a member that knows",
    },
    {
      broken: "a displaced process does not check whether a third rival is running",
      rule: "ask-each-rival",
      instead: "g.standing = { ...standing, rival };",
      fails: "src/gossip/scripts.test.ts > a displaced process pings a third rival at once, and takes over the name",
    },
    {
      broken: "a name conflict is reported for each message",
      rule: "report-conflicts-rarely",
      instead: "",
      fails: "src/gossip/scripts.test.ts > the holder reports the conflict too when its rival pings it, but only once",
      runs: { seeds: 300 },
    },
    {
      broken: "messages go to the old address of a member that moved",
      rule: "newest-address-counts",
      instead: "member.info = { ...info, peerAddress: member.info.peerAddress };",
      fails: "src/gossip/scripts.test.ts > C080: messages go to the new address of a member that has moved",
      runs: { seeds: 20 },
    },
    {
      broken: "a member answers pings that are meant for the previous owner of its address",
      rule: "pings-name-their-target",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a ping for another id at this address is not answered",
    },
    {
      broken: "a member that was declared dead does not learn that from its pings",
      rule: "tell-the-dead",
      instead: "const rumors = [];",
      fails: "src/gossip/scripts.test.ts > C079: a member that restarts at a low incarnation learns of its death from",
    },
    {
      broken: "pings do not tell a suspected member of the suspicion",
      rule: "tell-suspects",
      instead: "return [];",
      fails: "src/gossip/scripts.test.ts > every ping to a suspect includes the suspicion, however often it was sent",
    },
    {
      broken: "a node does not ask an unknown member for its info",
      rule: "ask-unknown-members",
      instead: "return;",
      fails: "src/gossip/scripts.test.ts > a member asks an unknown sender of a ping for its info",
    },
    {
      broken: "a member that another view lists as dead is declared dead without a chance to refute",
      rule: "dead-may-refute",
      instead: 'applyTombstone(g, { info, incarnation, how: "dead", ageMs }, { by: from, shouldBroadcast });',
      fails:
        "src/gossip/scripts.test.ts > a live member that is dead in another view is suspected, so that it can refute",
    },
    {
      broken: "contacting a lost member replaces the next sync with a live member",
      rule: "searches-delay-syncs",
      instead: "syncAfter(g, g.settings.syncIntervalMs);",
      fails:
        "src/gossip/scripts.test.ts > contacting a dead member delays the sync with a live one, but does not replace",
    },
    {
      broken: "a member that no helper could probe learns of the suspicion only with the next ping",
      rule: "sync-after-unconfirmed-failure",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a suspect that no helper could probe gets a sync request with the suspicion",
    },
    {
      broken: "a sync is sent as one message, however large it is",
      rule: "sync-in-pages",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a view that exceeds one message is sent in pages",
    },
    {
      broken: "a node without members does not ask the seeds",
      rule: "join-by-seed",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a joining member that gets no answer retries, also with another seed",
    },
    {
      broken: "members do not compare their views",
      rule: "compare-views",
      instead: "return;",
      fails: "src/gossip/scripts.test.ts > the initiator sends the entries that the responder lacks, range by range",
    },
    {
      broken: "a member leaves without announcing it",
      rule: "announce-leaving",
      instead: "",
      fails: "src/gossip/scripts.test.ts > a leaving member announces it as often as any rumor, then stops",
    },
  ],
};
