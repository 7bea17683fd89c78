# Builds the client with cargo, for the processor that the C compiler builds for:
#
#   add_subdirectory(path/to/firmware-client/c firmware-client)
#   target_link_libraries(app PRIVATE firmware_client)
cmake_minimum_required(VERSION 3.21)

set(FW_FEATURES "flash,seal" CACHE STRING "Features of the client")
set(FW_ERASE_BYTES 4096 CACHE STRING "Bytes of flash that are erased at once")
set(FW_WRITE_BYTES 32 CACHE STRING "Bytes of flash that are written at once")
set(FW_TARGET "" CACHE STRING "Rust's name of the processor; empty = ask the C compiler")

# Sets FW_TARGET by the macros of a compiler for a Cortex-M.
function(fw_detect_target)
  separate_arguments(flags NATIVE_COMMAND "${CMAKE_C_FLAGS}")
  get_directory_property(options COMPILE_OPTIONS)
  list(FILTER options INCLUDE REGEX "^-m")
  set(empty "${CMAKE_CURRENT_BINARY_DIR}/empty.c")
  file(TOUCH "${empty}")
  execute_process(COMMAND "${CMAKE_C_COMPILER}" ${flags} ${options} -dM -E "${empty}"
    OUTPUT_VARIABLE macros)
  if(NOT macros MATCHES "__ARM_ARCH_(6M|7M|7EM|8M_BASE|8M_MAIN)__")
    message(FATAL_ERROR "CMAKE_C_FLAGS name no Cortex-M. Add -mcpu there, or name Rust's target "
      "before add_subdirectory, as in: set(FW_TARGET thumbv7em-none-eabihf)")
  endif()
  string(TOLOWER "thumbv${CMAKE_MATCH_1}-none-eabi" target)
  string(REPLACE "_" "." target "${target}")
  if(macros MATCHES "__ARM_PCS_VFP")
    string(APPEND target hf)
  endif()
  set(FW_TARGET "${target}" PARENT_SCOPE)
endfunction()

if(CMAKE_CROSSCOMPILING AND NOT FW_TARGET)
  fw_detect_target()
endif()

set(cargo cargo build)
if(FW_TARGET)
  execute_process(COMMAND rustc --print target-libdir --target "${FW_TARGET}"
    WORKING_DIRECTORY "${CMAKE_CURRENT_SOURCE_DIR}"
    OUTPUT_VARIABLE core OUTPUT_STRIP_TRAILING_WHITESPACE)
  if(NOT EXISTS "${core}")
    if(NOT EXISTS /usr/lib/rustlib/src/rust/library/Cargo.lock)
      message(FATAL_ERROR "Rust lacks its core library. Run: rustup target add ${FW_TARGET}")
    endif()
    # Debian packages the source of the core library, which only its own compiler can build.
    set(cargo --unset=LD_LIBRARY_PATH RUSTC=/usr/bin/rustc RUSTC_BOOTSTRAP=1
      /usr/bin/cargo build -Zbuild-std=core)
  endif()
  list(APPEND cargo --target "${FW_TARGET}")
endif()

set(out "${CMAKE_CURRENT_BINARY_DIR}/cargo")
cmake_path(APPEND out ${FW_TARGET} release libfirmware_client_c.a OUTPUT_VARIABLE library)
string(REPLACE ";" "," features "${FW_FEATURES}")
add_custom_target(firmware_client_cargo
  COMMAND "${CMAKE_COMMAND}" -E env --unset=MAKEFLAGS
    FW_ERASE_BYTES=${FW_ERASE_BYTES} FW_WRITE_BYTES=${FW_WRITE_BYTES}
    ${cargo} --release "--features=${features}" --target-dir "${out}"
  WORKING_DIRECTORY "${CMAKE_CURRENT_SOURCE_DIR}"
  BYPRODUCTS "${library}"
  VERBATIM)

add_library(firmware_client STATIC IMPORTED GLOBAL)
add_dependencies(firmware_client firmware_client_cargo)
set_target_properties(firmware_client PROPERTIES
  IMPORTED_LOCATION "${library}"
  INTERFACE_INCLUDE_DIRECTORIES "${CMAKE_CURRENT_SOURCE_DIR}")
