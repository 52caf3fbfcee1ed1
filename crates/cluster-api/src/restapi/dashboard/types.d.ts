// Types for the JSDoc comments. Objects of the API have only the fields that the dashboard reads.

/** What a page gets. Its listeners and its signal end when another page is shown. */
type Page = { on(type: string, listener: (detail: any) => unknown): void; signal: AbortSignal; query: URLSearchParams };
type Query = Record<string, string | number | boolean | null | undefined>;
type Call = { query?: Query; headers?: Record<string, string>; body?: string; signal?: AbortSignal };
type Failure = Error & { status?: number };
type ElementOf<Tag> = Tag extends `${infer Name}.${string}` ? ElementOf<Name> : Tag extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[Tag] : HTMLElement;

type Session = { user: string | null; role: string; tenant: boolean; cluster_user: boolean; gateway_url: string; pinning_url?: string; warnings: string[] };
type Quota = { quota_bytes: number | null; quota_pins: number | null };
type User = Quota & { name: string; role: string; tenant: boolean };
type Usage = Quota & { user: string; pins: number; bytes: number; pins_without_size: number };
type Token = { id: string; name: string; user: string; role: string; created_at: string; expires_at: string | null };

type Peer = { peer: string; peername: string };
type Member = Peer & { state: string; free_bytes?: number; last_seen?: string; pinset: string };
type PeerInfo = { id: string; error?: string; ipfs?: { error: string } };
type Space = { used_bytes?: number; total_bytes?: number; release?: string } | null;
type Links = Record<string, string[] | null> | null;
type Graph = { cluster_links: Links; ipfs_links: Links; cluster_to_ipfs: Record<string, string> | null };
type Drain = Peer & { state: string; only_copies: number; pins_left: number; pins_done: number; bytes_per_second: number; seconds_left?: number; waiting: { pins: number; reason: string }[] };
type Health = {
  status: "ok" | "degraded" | "critical";
  problems: string[];
  peers: Member[];
  pins: number;
  below_minimum: { pins: number; example?: string };
  errors: { reason: string; pins: number; example: string }[];
  copying: { copies: number; bytes_fetched: number; seconds_left?: number };
  drains: Drain[];
};

type Named = { cid: string; name?: string };
type Pin = Named & {
  allocations: string[] | null;
  replication_factor_min: number;
  replication_factor_max: number;
  shard_size: number;
  size_bytes?: number | null;
  timestamp: string;
  expire_at: string;
  metadata: Record<string, string> | null;
};
type Copy = { peername: string; status: string; error?: string; advice?: string; progress?: { bytes: number } };
type Status = { cid: string; allocations: string[] | null; peer_map?: Record<string, Copy> };
type Explanation = { summary: string; peers: (Peer & Copy)[]; checked_at: Record<string, string> };
type Entry = { name: string; cid: string; type: string; size: number };
type Removed = { number: number; removed_at: string; user?: string; owner: string; pin: Pin };
type Outcome = Named & { error?: string };
type Restored = Outcome & { content: string; was_expired: boolean };
type Change = { type: string; timestamp: string; cid?: string; peer?: string; name?: string; detail?: string; user?: string; token?: string; owner?: string };
type Operation = { summary: string; parameters: { name: string; description?: string }[]; requestBody?: object; "x-role": string | null; "x-tenants": boolean };
type MemberValue = Peer & { value: unknown };
type Setting = { key: string; group: string; value: unknown; is_secret: boolean; origin: string; differs: MemberValue[] };
type Job = Peer & {
  id: string; kind: string; state: string; user: string; subject: string; started_at: string; problems: string[];
  pins: number; pins_total: number | null; bytes: number; bytes_total: number | null; bytes_per_second: number; seconds_left: number | null;
};
type WorkerReport = Peer & { name: string; last_success_at: string | null; last_error_at: string | null; last_error: string; failures: number };
type JobsReport = { jobs: Job[]; workers: WorkerReport[]; unanswered: MemberValue[] };
type SettingsReport = { settings: Setting[]; unanswered: MemberValue[] };
