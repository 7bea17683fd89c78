// The types of the page, and the gateway's answers as far as it reads them. Only the type checker uses this file.

type Texts = Record<string, string>
type Prop = string | number | boolean | undefined | ((event: Event) => unknown)
type Props = Record<string, Prop>
type Child = import('./dom.js').Tag | Node | string | number | false | null | undefined | Children
type Children = { [index: number]: Child; length: number }
/** Each has an icon of its own, so no state depends on colour. */
type Tone = 'ok' | 'warn' | 'bad' | 'idle'
/**
 * Its class is `number`, `name` or `text`. With `wide`, a narrow screen shows it only in the open row, and in the rows
 * for which `isUrgent` holds.
 */
type Column<T> = [title: string, cell: (row: T) => Child, classes?: string, more?: { sort?: string; isUrgent?: (row: T) => boolean }]

interface TableOptions<T> {
  key?: (row: T) => string
  /** Shown below the row that is open. */
  details?: (row: T) => Child
  sort?: string
  onsort?: (sort: string) => void
  ontoggle?: () => void
}

/** The gateway's run, the visit to the page, and the browser's time, at which an answer was made. */
type Receipt = { run: string | null; visit: number; made_ms: number }

/** A value in JSON. Its token is `{` or `[` if it has children. */
type Field = { name?: string; token: string; number?: number; children?: Field[] }

/** With `partial`, the fields are only a part of the payload. */
type Outline = { root: Field | null; partial: boolean }

/** What the page has of a payload. */
type Content = { shown: Bytes; outline: Outline | null }

interface PayloadOptions {
  /** Is called for a number that the user chooses. */
  chart?: (pointer: string) => void
  isUnfolded?: boolean
  /** The values that differ from this payload are marked. */
  before?: Content
  /** The size of the payload as it was sent, if it is shown decoded. */
  encodedBytes?: number | null
}

/** The messages that a chart shows, and the time of the one that it begins with. */
type Charted = { topic: string; mqtt: string; key: string; withheld: boolean; timestamp_ms: number }

type Format = (value: number) => string
type Point = [ms: number, value: number]
type Series = (number | null)[][]
type TickLabels = (plot: uPlot, ticks: number[], axis: number, space: number, step: number) => string[]
type AxisRange<Empty = never> = (plot: uPlot, min: number | Empty, max: number | null) => number[]

type Bounds = { after?: Offsets; before?: LogPosition }
/** A place in the log, which only the gateway reads. */
type LogPosition = object
type ListChange = { filter?: string; sort?: string; skip?: number }

/** The options of a list. */
interface Options<T> {
  columns: Column<T>[]
  key: (row: T) => string
  /** The plural of a row. */
  noun: string
  /** The hint for an empty list. */
  none: string
  command: (pattern: string, sort: string) => string
  sort?: string
  /** Values of `sort` that choose rows instead of ordering them. */
  views?: Texts
  placeholder?: string
  tools?: () => Child
  /** Shown below the row that is open. */
  details?: (row: T) => Child
  /** What the details need from the gateway, and the name by which it knows the row. */
  more?: { source: { load(request: object): Promise<void>; forget(): void }; name: (row: T) => string }
}

type Level = 'view' | 'messages' | 'act'
type Bytes = string | { hex: string }
type Offsets = Record<string, number[]>
type Page<T> = { total: number; items: T[] }

/** A page, or one of its tabs. */
interface Part {
  load(): Promise<void>
  view(): Child
  command(): string
}

interface Login {
  logged_in: boolean
  user: string | null
  levels: Level[]
  actions: boolean
  takes_passwords: boolean
}

interface Terminal { flags: string; file: string; has_file: boolean }

interface Listener {
  scheme: string
  host: string | null
  port: number
  is_local: boolean
  access: string
  needs_password: boolean
  needs_certificate: boolean
}

interface LastMessage {
  /** The request for the whole payload. */
  place: { topic?: string }
  timestamp_ms: number
  value: Bytes
  value_bytes: number
  encoded_bytes: number | null
}

interface Quota { messages_per_s?: number; publish_bytes_per_s?: number; fetch_bytes_per_s?: number; connections?: number }

interface Alarm { code: string; about: string; uplink?: string; since_ms: number; message: string; tries: number; fix: string }

interface Uplink {
  name: string
  protocol: string
  addresses: string[]
  waiting: number
  oldest_age_ms?: number
  forward?: { reachable: boolean; since_ms: number; guarantee: string; out_per_s: number; next_try_ms?: number }
  at_leader?: Uplink['forward']
  link?: { month_bytes: number; month_bytes_max?: number }
  /** Only those that are parked. */
  topics: { name: string }[]
  notes?: string[]
}

interface Rule {
  name: string
  /** Empty if the configuration lacks the rule. */
  from: string
  to: string
  waiting: number
  read: number
  read_bytes: number
  excluded: number
  written: number
  written_bytes: number
  unreadable: number
  without_room: number
  missing: number
  mistyped: number
  skipped: number
  expired: number
  publish: string
  source_forwarded: boolean
  time_zone?: string | null
  reasons: string[]
  warnings: string[]
}

interface Member {
  name: string
  is_self: boolean
  leads: boolean
  votes: boolean
  silent_ms?: number
  behind: number
  spools: boolean
  may_fail: boolean
  mqtt_clients?: number
  alarms?: string[]
  addresses: string[]
}

interface Status {
  verdict: { degree: 'ok' | 'degraded' | 'not-storing'; text: string }
  version: string
  title: string
  /** Empty while the gateway starts. */
  node: string
  up_s: number
  time_ms: number
  clock: { trusted: boolean }
  doors: { kafka: string[] }
  devices: { connected: number; sessions_away: number; refused: number; connections_refused: number; id_conflicts: number }
  device_door: { connected: number; refused: number }
  serial_lines?: { path: string; up: boolean; problem?: string }[]
  log: { bytes_used: number; bytes_max: number; oldest_age_ms?: number }
  disk: {
    free_bytes: number
    room_s?: number
    retention_s?: number
    written_bytes_per_day?: number
    written_bytes_per_day_max: number
  }
  memory: { resident_bytes?: number; bytes_max: number }
  rules?: Rule[]
  uplinks?: Uplink[]
  members?: Member[]
  letters?: { unseen: number; newest?: string }
  alarms: Alarm[]
  ledger: {
    lost: number
    shed: number
    entries: { words: string; topic: string; uplink?: string; count: number; last_ms: number }[]
  }
  config?: {
    source: string
    is_current: boolean
    pending?: string[]
    trial_left_s?: number
    last_reload?: { time_ms: number; outcome: string }
  }
  backup?: { time_ms: number; bytes: number; state_only: boolean }
  totals: { in_per_s: number; alarms: number; ledger_entries: number; has_messages: boolean }
}

interface Message {
  position: LogPosition
  topic: string
  partition: number
  offset: number
  timestamp_ms: number
  mqtt_topic: Bytes | null
  rule: Bytes | null
  withheld: boolean
  key: Bytes | null
  value: Bytes | null
  value_bytes: number
  encoded_bytes: number | null
  headers: [Bytes, Bytes | null][]
  header_count: number
}

interface Found<T> {
  items: T[]
  before: LogPosition
  after: Offsets
  complete: boolean
  reached_ms: number | null
  damaged: boolean
}

interface Branch {
  path: string
  depth: number
  below: number
  last: { timestamp_ms: number; value: Bytes; value_bytes: number; skipped_bytes: number; retained: boolean; unstored: boolean } | null
}

interface Earlier {
  points: { time_ms: number; figures: Record<string, number | null> | null }[]
  events: [ms: number, name: string][]
}

interface Check {
  check: string
  about?: string
  outcome: 'ok' | 'warn' | 'fail' | 'not-checked'
  detail: string
  fix?: string
}

interface Rules { publish?: string[]; subscribe?: string[]; deny_publish?: string[]; deny_subscribe?: string[] }

/** The routes that answer with a page of rows, and their rows. */
interface Rows {
  'view/clients': {
    door: string
    client: string
    user?: string
    address: string
    protocol: string
    connected_ms: number
    messages_in: number
    in_per_s: number
    messages_out: number
    held_bytes?: number
    is_throttled: boolean
  }
  'view/sessions': {
    client: string
    subscriptions: number
    waiting: number
    more_may_wait: boolean
    expired: number
    more_may_have_expired: boolean
  } & (
    | { state: 'connected' }
    | { state: 'away'; away_ms: number; ends_in_ms: number | null }
    | { state: 'shared'; sessions: number; connected: number }
  )
  'view/subscriptions': { filter: string; qos: number }
  'view/gone': {
    door: string
    time_ms: number
    client: string
    user?: string
    address: string
    refused: boolean
    count: number
    reason: string
  }
  'view/devices': { name: string; allow: string[]; connected: boolean; line?: string; heard_ms?: number }
  'view/topics': {
    name: string
    is_internal: boolean
    in_per_s: number
    stored_bytes: number
    worst?: { uplink: string; remote_topic: string; waiting: number; state: string; reason?: string; parked_ms?: number }
    partitions: number
  }
  'view/routes': { filter: string; topic: string; key: string; ack: string; store_qos0: boolean; priority: string | null }
  'view/consumers': { group: string; members: number; lag: number; topics: Record<string, number> }
  'view/doors': { door: string; address: string; tls: boolean; certificate_end_s: number | null; certificate_notice_ms: number | null; fault: string | null }
  'view/users': {
    name: string
    groups: string[]
    rules: Rules
    every_topic: boolean
    limits?: Quota
    locked: boolean
    has_password: boolean
    file?: string
  }
  'view/groups': { name: string; client_ids: string[]; rules: Rules; users: string[]; quota?: Quota }
  'view/settings': { key: string; value: unknown; file?: string; line?: number; variable?: string; flag?: string }
  'view/log': { number: number; time_ms: number; level: string; text: string }
  'messages/retained': {
    topic: string
    stored_ms: number | null
    payload_bytes: number | null
    payload_begins: Bytes | null
  }
}

type Routes = { [R in keyof Rows]: Page<Rows[R]> } & {
  status: { status: Status; login: Login; terminal: Terminal | null }
  connect: { listener: Listener | null }
  history: Record<'elapsed_s' | 'in_per_s' | 'out_per_s' | 'waiting' | 'ack_ms' | 'disk_bytes', (number | null)[]> & {
    delivered_per_s: number[]
    zero_ms: number
    earlier?: Earlier
  }
  login: { token: string }
  logout: object
  'view/topic': {
    name: string
    records: number
    settings: Record<string, string>
    partitions: { partition: number; start: number; committed_end: number; forwarded?: number }[]
  }
  'view/doctor': { examination: { lines: Check[] } | null }
  'messages/search': Found<Message>
  'messages/series': Found<Point> & { step_ms: number }
  'messages/outline': Outline
  'messages/tree': Page<Branch> & { cut: boolean; fields_cut: boolean; unstored: string[] }
  'messages/last': { last: LastMessage | null; unstored: boolean }
  'act/retry': { topic: string }
  'act/seen': object
  'act/kick': { clients: number; sessions: number }
  'act/clear': { count: number; cleared: number }
  'act/publish': { topic: string }
}

declare class uPlot {
  constructor(options: object, data: (number | null)[][], parent: HTMLElement)
  data: Series
  ctx: CanvasRenderingContext2D
  bbox: { top: number; height: number }
  valToPos(value: number, scale: string, inCanvasPixels: boolean): number
  cursor: { idx?: number | null }
  setData(data: (number | null)[][]): void
  setSize(size: { width: number; height: number }): void
  redraw(rebuildPaths: boolean, recalculateAxes: boolean): void
}
