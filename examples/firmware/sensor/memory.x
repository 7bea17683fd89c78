/* LM3S6965: 256 KB of flash, 64 KB of RAM. The upper 16 KB of the RAM are left out: nothing clears
   them at a reset, and src/flash.rs and src/persistent.rs use them. */
MEMORY
{
  FLASH : ORIGIN = 0x00000000, LENGTH = 256K
  RAM   : ORIGIN = 0x20000000, LENGTH = 48K
}
