# The client for the processor that the C compiler builds for:
#
#   add_subdirectory(path/to/this/folder firmware-client)
#   fw_link(app)
#
# In the archive of a release, it takes a library from lib/. In the source tree, cargo builds one.
# It asks only for CMake 3.21, because the SDKs of chip vendors bring their own, often an old one.
cmake_minimum_required(VERSION 3.21)

set(FW_FEATURES "flash,seal" CACHE STRING "Features of the client, if cargo builds it")
set(FW_ERASE_BYTES 4096 CACHE STRING "Bytes of flash that are erased at once")
set(FW_WRITE_BYTES 32 CACHE STRING "Bytes of flash that are written at once")
set(FW_TARGET "" CACHE STRING "Rust's name of the processor; empty = ask the C compiler")

# Links the client to a target. CMake refuses to mix calls of target_link_libraries with and without
# a word like PRIVATE, and SDKs make either kind. Setting the properties goes with both.
function(fw_link target)
  set_property(TARGET ${target} APPEND PROPERTY LINK_LIBRARIES firmware_client)
  set_property(TARGET ${target} APPEND PROPERTY INTERFACE_LINK_LIBRARIES firmware_client)
endfunction()

# Sets FW_TARGET by the macros of the C compiler.
function(fw_detect_target)
  separate_arguments(flags NATIVE_COMMAND "${CMAKE_C_FLAGS}")
  get_directory_property(options COMPILE_OPTIONS)
  list(FILTER options INCLUDE REGEX "^-m")
  set(empty "${CMAKE_CURRENT_BINARY_DIR}/empty.c")
  file(TOUCH "${empty}")
  execute_process(COMMAND "${CMAKE_C_COMPILER}" ${flags} ${options} -dM -E "${empty}"
    OUTPUT_VARIABLE macros)
  if(macros MATCHES "__ARM_ARCH_(6M|7M|7EM|8M_BASE|8M_MAIN)__")
    string(TOLOWER "thumbv${CMAKE_MATCH_1}-none-eabi" target)
    string(REPLACE "_" "." target "${target}")
    if(macros MATCHES "__ARM_PCS_VFP")
      string(APPEND target hf)
    endif()
  elseif(macros MATCHES "__riscv_xlen 32" AND macros MATCHES "__riscv_float_abi_soft"
      AND macros MATCHES "__riscv_div" AND macros MATCHES "__riscv_(compressed|zca)"
      AND NOT macros MATCHES "__riscv_32e")
    set(target riscv32imc-unknown-none-elf)
  elseif(macros MATCHES "__XTENSA__")
    message(FATAL_ERROR "There is no firmware-client for Xtensa. Use MQTT on this chip.")
  else()
    message(FATAL_ERROR "CMAKE_C_FLAGS name neither a Cortex-M nor an RV32IMC with -mabi=ilp32. "
      "Add -mcpu or -march there, or name Rust's target before add_subdirectory, as in: "
      "set(FW_TARGET thumbv7em-none-eabihf)")
  endif()
  set(FW_TARGET "${target}" PARENT_SCOPE)
endfunction()

# Sets `library` to a file of the archive.
function(fw_find_prebuilt)
  # A later processor runs the code of an earlier one that passes arguments in the same way.
  string(REGEX REPLACE "^thumbv8m.base-" "thumbv6m-" target "${FW_TARGET}")
  string(REGEX REPLACE "^thumbv(7em|8m.main)-none-eabi$" "thumbv7m-none-eabi" target "${target}")
  string(REGEX REPLACE "^thumbv8m.main-" "thumbv7em-" target "${target}")
  set(lib "${CMAKE_CURRENT_SOURCE_DIR}/lib")
  set(file "${lib}/${target}/erase-${FW_ERASE_BYTES}/libfirmware_client_c.a")
  if(NOT EXISTS "${file}" OR NOT FW_WRITE_BYTES EQUAL 32)
    file(GLOB folders RELATIVE "${lib}" "${lib}/*/*")
    list(JOIN folders "\n  " folders)
    message(FATAL_ERROR "This archive has no library for FW_TARGET '${FW_TARGET}', FW_ERASE_BYTES "
      "${FW_ERASE_BYTES} and FW_WRITE_BYTES ${FW_WRITE_BYTES}. Build one from the source with "
      "cargo, or choose one of these, which all write 32 bytes:\n  ${folders}")
  endif()
  set(library "${file}" PARENT_SCOPE)
endfunction()

# Sets `library` to the file that the target firmware_client_cargo builds.
function(fw_build_with_cargo)
  set(cargo cargo build)
  if(FW_TARGET)
    execute_process(COMMAND rustc --print target-libdir --target "${FW_TARGET}"
      WORKING_DIRECTORY "${CMAKE_CURRENT_SOURCE_DIR}"
      OUTPUT_VARIABLE core OUTPUT_STRIP_TRAILING_WHITESPACE)
    if(NOT EXISTS "${core}")
      if(NOT EXISTS /usr/lib/rustlib/src/rust/library/Cargo.lock)
        message(FATAL_ERROR "Rust lacks its core library. Run: rustup target add ${FW_TARGET}\n"
          "The archive of a release needs no Rust.")
      endif()
      # Debian packages the source of the core library, which only its own compiler can build.
      set(cargo --unset=LD_LIBRARY_PATH RUSTC=/usr/bin/rustc RUSTC_BOOTSTRAP=1
        /usr/bin/cargo build -Zbuild-std=core)
    endif()
    list(APPEND cargo --target "${FW_TARGET}")
  endif()

  set(out "${CMAKE_CURRENT_BINARY_DIR}/cargo")
  cmake_path(APPEND out ${FW_TARGET} release libfirmware_client_c.a OUTPUT_VARIABLE file)
  string(REPLACE ";" "," features "${FW_FEATURES}")
  add_custom_target(firmware_client_cargo
    COMMAND "${CMAKE_COMMAND}" -E env --unset=MAKEFLAGS
      FW_ERASE_BYTES=${FW_ERASE_BYTES} FW_WRITE_BYTES=${FW_WRITE_BYTES}
      ${cargo} --release "--features=${features}" --target-dir "${out}"
    WORKING_DIRECTORY "${CMAKE_CURRENT_SOURCE_DIR}"
    BYPRODUCTS "${file}"
    VERBATIM)
  add_dependencies(firmware_client firmware_client_cargo)
  set(library "${file}" PARENT_SCOPE)
endfunction()

if(CMAKE_CROSSCOMPILING AND NOT FW_TARGET)
  fw_detect_target()
endif()

add_library(firmware_client STATIC IMPORTED GLOBAL)
if(EXISTS "${CMAKE_CURRENT_SOURCE_DIR}/Cargo.toml")
  fw_build_with_cargo()
else()
  fw_find_prebuilt()
endif()
set_target_properties(firmware_client PROPERTIES
  IMPORTED_LOCATION "${library}"
  INTERFACE_INCLUDE_DIRECTORIES "${CMAKE_CURRENT_SOURCE_DIR}")
