// Numbers and times in the words of `edge-broker status`. Times of day are in the browser's time zone.

/** 9182340 → `9 182 340` @param {number} value */
export const count = value => String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, '\u202f')

/** @param {number} value @param {string} noun */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`

/** With a decimal below ten. @param {number} value */
export const short = value => (value < 9.95 ? String(Number(value.toPrecision(2))) : count(value))

/** @param {number} value */
export const rate = value => short(Math.round(value * 10) / 10)

/** All digits, except the noise of binary fractions. @param {number} value */
export const exact = value => String(Number.isSafeInteger(value) ? value : Number(value.toPrecision(15)))

/** @param {number} value @param {string[]} units */
function scaled(value, units, digits = short) {
	let step = 0
	for (; value >= 999.5 && step < units.length - 1; step++) value /= 1000
	return digits(value) + units[step]
}

/** @param {number} value */
export const bytes = (value, digits = short) =>
	scaled(value, [' B', ' kB', ' MB', ' GB', ' TB'], digits).replace(' ', '\u00a0')

/** `1.25k`, for an axis. @param {number} value */
export const compact = value => scaled(value, ['', 'k', 'M', 'G'], exact)

/** @param {number} ms */
export const duration = (ms, digits = short) => scaled(ms, ['\u00a0ms', '\u00a0s'], digits)

/** `3 h 12 min` @param {number} ms */
export function age(ms) {
	const s = Math.max(0, Math.floor(ms / 1000))
	/** @param {number} size @param {string} unit @param {number} small @param {string} smallUnit */
	const two = (size, unit, small, smallUnit) => {
		const [large, rest] = [Math.floor(s / size), Math.floor((s % size) / small)]
		return `${count(large)}\u00a0${unit}` + (rest && large < 10 ? ` ${rest}\u00a0${smallUnit}` : '')
	}
	if (s < 3600) return s < 60 ? `${s}\u00a0s` : `${Math.floor(s / 60)}\u00a0min`
	return s < 86_400 ? two(3600, 'h', 60, 'min') : two(86_400, 'd', 3600, 'h')
}

/** `2026-11-21 09:12:03`, or the number if no calendar has it. @param {number} ms */
export function stamp(ms) {
	const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000)
	return local.toJSON()?.slice(0, 19).replace('T', ' ') ?? String(ms)
}

/** The same without today's date. @param {number} ms */
export const time = ms => stamp(ms).replace(stamp(Date.now()).slice(0, 11), '')

/** One word for a shell. @param {string} word */
export const quoted = word => (/^\w[\w./:-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)
