/* An example that adapts flash which erases to zero, as in an STM32L0 or L1, to fw_init_flash. It
 * stores every bit inverted, so that erased bytes read as 0xff:
 *
 *     static fw_flash chip = {NULL, read_chip, write_chip, erase_chip, 16384, 4, 128};
 *     fw_flash flash = inverted_flash(&chip);
 *     fw_init_flash(&client, name, key, random, &flash);
 *
 * It is C11, because the compilers of chip vendors are often too old for C23.
 */
#ifndef INVERTED_FLASH_H
#define INVERTED_FLASH_H

#include <stdalign.h>

#include "firmware_client.h"

static inline int inverted_read(void *context, uint32_t offset, uint8_t *bytes, size_t size) {
    const fw_flash *chip = (const fw_flash *)context;
    int error = chip->read(chip->context, offset, bytes, size);
    for (size_t i = 0; i < size; i++) bytes[i] = (uint8_t)~bytes[i];
    return error;
}

/* The client writes multiples of 32 bytes. */
static inline int inverted_write(void *context, uint32_t offset, const uint8_t *bytes, size_t size) {
    const fw_flash *chip = (const fw_flash *)context;
    alignas(32) uint8_t piece[32];
    for (uint32_t done = 0; done < size; done += sizeof piece) {
        for (size_t i = 0; i < sizeof piece; i++) piece[i] = (uint8_t)~bytes[done + i];
        int error = chip->write(chip->context, offset + done, piece, sizeof piece);
        if (error) return error;
    }
    return 0;
}

/* The chip's driver is asked for one page at a time. */
static inline int inverted_erase(void *context, uint32_t offset, size_t size) {
    const fw_flash *chip = (const fw_flash *)context;
    for (uint32_t done = 0; done < size; done += chip->erase_size) {
        int error = chip->erase(chip->context, offset + done, chip->erase_size);
        if (error) return error;
    }
    return 0;
}

/* *chip has to live as long as the client, and its write_size has to divide 32. */
static inline fw_flash inverted_flash(fw_flash *chip) {
    fw_flash flash = *chip;
    flash.context = chip;
    flash.read = inverted_read;
    flash.write = inverted_write;
    flash.erase = inverted_erase;
    return flash;
}

#endif
